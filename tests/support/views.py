"""Cuts and reads in views, for the callers of ``group_trees``."""

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.cuts import CutAnswer, encode_cut, encode_in_view, read_answer
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import Part, Reply
from support.group_trees import Caller


def cut_request(number: int, wait_ms: int = 0) -> Part:
    return Part(OpCode.CUT, encode_cut(number, wait_ms))


def cut(caller: Caller, number: int, wait_ms: int = 0, *, after_ms: int = 1_000) -> CutAnswer:
    caller.tree.begin_batch(caller.tree.time_ms + after_ms, 2)
    return read_answer(Reader(caller.do(cut_request(number, wait_ms)).body))


def in_view(number: int, part: Part) -> Part:
    return Part(OpCode.IN_VIEW, encode_in_view(number, part.opcode, part.body))


def read_at(caller: Caller, number: int, path: bytes, opcode: int = OpCode.GET_DATA) -> Reply:
    return caller.ask(in_view(number, wire.get(opcode, path, watch=False)))


def data_at(caller: Caller, number: int, path: bytes) -> bytes | int:
    """The data, or the error."""
    reply = read_at(caller, number, path)
    return reply.error or Reader(reply.body).string()
