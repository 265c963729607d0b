"""Runs a program from standard input as ``python -m asyncio`` would: ``await`` works anywhere."""

import ast
import asyncio
import builtins
import inspect
import sys
from types import FunctionType


async def run(text: str) -> None:
    """Execute the program."""
    code = compile(text, "<page>", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
    result = FunctionType(code, {"__name__": "__main__", "__builtins__": builtins})()
    if inspect.isawaitable(result):
        await result


if __name__ == "__main__":
    asyncio.run(run(sys.stdin.read()))
