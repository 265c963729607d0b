"""Stands for your application."""


def send_invoices(due):
    print(f"sending the invoices of {due}", flush=True)


def export(customer):
    return f"exported {customer}"
