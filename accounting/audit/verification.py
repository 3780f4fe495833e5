"""One whole audit: the invariants, and the signatures and encrypted values that SQL cannot check."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection

from accounting.audit.archives import check_archives
from accounting.audit.inbox_signatures import Proof, prove_inbox
from accounting.audit.invariants.check import Check
from accounting.audit.own_signatures import HeadsProof, prove_heads
from accounting.audit.run import CheckResult, finding_of, must_be_current, run_audit
from infra.crypto.encryption import Vault
from infra.keys.opening import prove_encrypted
from infra.postgres.spread import spread_over

_INBOX_WAS_SIGNED: Final = Check(
    6, "inbox_was_signed", "every event has a valid signature by a key that its sender held at the time", ""
)
_HEADS_WERE_SIGNED: Final = Check(
    2, "heads_were_signed", "every head of the hash chain is signed by a Holdfast key", ""
)
_ENCRYPTED_OPENS: Final = Check(
    7,
    "encrypted_opens",
    "accounts, passwords and secrets are unmodified, and each is in its own row",
    "",
)


@dataclass(frozen=True, slots=True)
class AuditFindings:
    """Every check's finding, with the details of the inbox's and the chain's signatures."""

    findings: list[CheckResult]
    proof: Proof
    heads: HeadsProof


def verify(
    connection: Connection,
    vault: Vault | None,
    *,
    connections: int,
    on_check: Callable[[str], None] = lambda _name: None,
) -> AuditFindings:
    """
    Check everything in the caller's REPEATABLE READ snapshot.

    The audit shares the work among `connections`.

    Raises:
        SchemaNotCurrent: as `must_be_current`.
    """
    must_be_current(connection)
    with spread_over(connection, connections) as spread:
        # By far the longest check, and the only one that this process computes itself.
        proving = spread.submit(prove_inbox)
        findings = run_audit(connection, spread=spread, on_check=on_check)
        proof = proving.result()
        heads = prove_heads(connection)
        if vault is not None:
            opened = prove_encrypted(connection, vault)
            findings.append(finding_of(_ENCRYPTED_OPENS, opened.tried, opened.broken))
    findings.append(finding_of(_INBOX_WAS_SIGNED, proof.messages, proof.broken))
    findings.append(finding_of(_HEADS_WERE_SIGNED, heads.heads, heads.broken))
    findings += check_archives(connection)
    return AuditFindings(findings, proof, heads)
