from contextlib import asynccontextmanager

import billing
from fastapi import Depends, FastAPI, HTTPException

import quorate


def send_invoices(run):
    billing.send_invoices(run.due)


client = quorate.connect(wait=False)


@asynccontextmanager
async def lifespan(app):
    async with client, client.job("/jobs/invoices", send_invoices, every_ms=60_000):
        yield


app = FastAPI(lifespan=lifespan)


async def customer_lock(customer: str):
    try:
        async with client.lock("/locks/export", key=customer, timeout_ms=2000):
            yield
    except quorate.LockBusy:
        raise HTTPException(409, "another export is running") from None
    except quorate.TimedOutUnreachable:
        raise HTTPException(503, "try again later") from None


@app.post("/exports/{customer}", dependencies=[Depends(customer_lock, scope="function")])
def export(customer: str):
    return billing.export(customer)
