"""A cluster member inside the user's process; see docs/embedded.md."""

from quorate.embedded.members import Member, MemberStart, SyncMember, member

__all__ = ["Member", "MemberStart", "SyncMember", "member"]
