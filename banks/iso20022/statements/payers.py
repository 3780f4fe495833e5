"""Answers operators' requests for the name of a credit's payer, which only the connector can decrypt."""

import json

from sqlalchemy import Engine

from banks.iso20022.statements import payer_store
from banks.iso20022.statements.payer_store import PayerRequest
from banks.iso20022.statements.reading_store import payer_context
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.replies import is_reply_key, seal_reply


def answer_payer_requests(engine: Engine, vault: Vault) -> None:
    """Encrypt each payer's name to its request's one-time key. The account number is never disclosed."""
    with engine.begin() as connection:
        for request in payer_store.find_open_requests(connection):
            if is_reply_key(request.reply_key):
                answer = seal_reply(request.reply_key, {"name": _read_name(vault, request)})
                payer_store.write_answer(connection, request.reply_key, answer)


def _read_name(vault: Vault, request: PayerRequest) -> str | None:
    if request.payer is None:
        return None
    try:
        name, *_ = json.loads(vault.decrypt(request.payer, payer_context(request.statement_line)))
    except DecryptionFailed:
        return None
    return name or None
