"""What a client sees of a member that knows that its keyspace differs."""

from tests.lib import error_of, until
from tests.lib.cluster import Member


def refuses_reads(member: Member) -> bool:
    """Judges the first linearizable read that the member either serves or refuses as corrupt."""
    def outcome() -> str | None:
        error = error_of(client.get, "any")
        return "served" if error is None else "refused" if "corrupt cluster" in error else None

    with member.client(wait_for_ready=True) as client:
        return until(f"{member} responds to a read", outcome, 60) == "refused"
