"""
Commands that give one operator something for which the encryption key is needed, without giving them the key.

The caller makes a one-time X25519 key in memory, and `approvals` encrypts its answer to that key. The stored
request therefore holds nothing that another operator, a backup or a later erasure has to care about.
"""

import json
from collections.abc import Mapping
from typing import Annotated, Any

from nacl.public import PrivateKey, SealedBox

from accounting.actions.command import Command, Rule
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.result import Result
from accounting.errors import BadUsage, CommandFailed
from infra.crypto.own_keys import decode_base64url, encode_base64url
from infra.crypto.replies import is_reply_key, seal_reply


class Disclosure(Command):
    """A command that changes nothing but the action log. Run it with `Operator.disclose`."""

    reply_key: Annotated[str, Option(help="The public key that the answer is encrypted to.")] = ""

    def disclose(self, context: Context) -> Mapping[str, object]:
        """Check that the operator may have the answer, log that with `context.record`, and return it."""
        raise NotImplementedError

    def execute(self, context: Context) -> Result:
        answer = self.disclose(context)
        self.require_reply_key()
        return Result(seal_reply(self.reply_key, answer), "the answer is encrypted for its requester")

    def require_reply_key(self) -> None:
        if not is_reply_key(self.reply_key):
            raise BadUsage(f"`{self.policy.name}`: reply_key: is not an X25519 public key")

    def _check_approval(self, context: Context, rule: Rule | None) -> None:  # noqa: ARG002 - the base's
        # It cannot wait as a proposal: the caller's key would be gone by then.
        if rule is Rule.ALWAYS:
            raise CommandFailed(f"`{self.policy.name}` needs the role {' or '.join(self.policy.area.value)}")


class ReplyKey:
    """The one-time key of a disclosure's caller."""

    def __init__(self) -> None:
        self._private = PrivateKey.generate()
        self.public = encode_base64url(bytes(self._private.public_key))

    def open(self, output: str) -> dict[str, Any]:
        """Decrypt the answer in a disclosure's JSON output."""
        sealed = decode_base64url(json.loads(output)["sealed"])
        return dict(json.loads(SealedBox(self._private).decrypt(sealed)))
