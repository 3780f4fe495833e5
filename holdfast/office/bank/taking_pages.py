"""The console's pages for banking by hand: take the waiting payments, download them, and see their payees."""

from http import HTTPStatus
from typing import Final

from starlette.responses import Response

from accounting.errors import CommandFailed
from banks.iso20022.formats.pain001 import ShownPayment
from banks.iso20022.payments.file_store import find_file_payments
from holdfast.console.web import PageError, Visit, page, redirect
from holdfast.office.bank.files.signing import can_show_payees, find_file_to_sign
from holdfast.office.bank.files.take_commands import ShowPayees, TakePayments
from holdfast.office.bank.takes import Takes
from holdfast.office.bank.taking import send_request
from workers.payout.gate.store import find_open_transfers_by_id

# Below the time after which proxies give up on a response.
_WAIT_SECONDS: Final = 20.0


def take(visit: Visit) -> Response:
    sent = send_request(visit.act(), TakePayments())
    # Before the wait, so that the files are not lost with this response.
    visit.console.state(Takes).add(visit.session.login, sent)
    sent.wait(visit.session.engine, _WAIT_SECONDS)
    return redirect("/bank/taken")


def show_taken(visit: Visit) -> Response:
    takes = visit.console.state(Takes).of(visit.session.login)
    with visit.reading() as connection:
        progress = [sent.progress(connection) for sent in takes]
        file_ids = [sent.files(connection) for sent in takes]
        files = [find_file_to_sign(connection, file) for of_take in file_ids for file in of_take]
    return visit.render(
        "bank_taken",
        files=files,
        is_writing=not all(step.has_ended for step in progress),
        problem=progress[0].problem if takes else None,
        is_latest_empty=bool(takes) and not file_ids[0],
    )


def download(visit: Visit) -> Response:
    """It is a POST, so that no link, prefetch or restored tab makes another copy."""
    file = visit.need("id")
    with visit.reading() as connection:
        for sent in visit.console.state(Takes).of(visit.session.login):
            if "finance" in visit.operator.roles and file in sent.files(connection):
                opened = sent.open_file(connection, file)
                headers = {"Content-Disposition": f'attachment; filename="{opened.name}"'}
                return Response(opened.content, media_type="application/xml", headers=headers)
    raise PageError(
        f"The console has no download of {file} for you. It keeps one for an hour, for the operator who took"
        " the file. If the bank does not have it, two operators can resolve it with the outcome `resend`.",
        HTTPStatus.NOT_FOUND,
    )


def show_payees(visit: Visit) -> Response:
    """It is a POST because each look is logged. The names and accounts are in this response only."""
    file = visit.need("id")
    payees = _ask_for_payees(visit, file)
    with visit.reading() as connection:
        taken = find_file_to_sign(connection, file)
    left_out = set(visit.form.get("left_out", "").split())
    return visit.render("bank_payees", file=file, taken=taken, payees=payees, left_out=left_out)


def choose_left_out(visit: Visit) -> Response:
    """List a file's pending payments to tick. The connector shows only a taken file's payees."""
    file = visit.need("id")
    with visit.reading() as connection:
        payments = [
            payment for payment in find_file_payments(connection, file) if payment["state"] == "pending"
        ]
        transfers = find_open_transfers_by_id(connection, [payment["end_to_end_id"] for payment in payments])
        has_payees = can_show_payees(connection, file)
    if not payments:
        raise CommandFailed(f"{file} is not a payment file with pending payments")
    payees = _ask_for_payees(visit, file) if has_payees else []
    return visit.render(
        "bank_left_out",
        file=file,
        payments=payments,
        transfers=transfers,
        payees={payee["end_to_end_id"]: payee for payee in payees},
    )


def _ask_for_payees(visit: Visit, file: str) -> list[ShownPayment]:
    sent = send_request(visit.act(), ShowPayees(file=file))
    progress = sent.wait(visit.session.engine, _WAIT_SECONDS)
    if progress.problem or not progress.has_ended:
        raise CommandFailed(progress.problem or "the bank connector has not answered; run `holdfast doctor`")
    with visit.reading() as connection:
        return sent.open_payees(connection, file)


ROUTES: Final = (
    page("/bank/take", take, "POST"),
    page("/bank/taken", show_taken),
    page("/bank/download", download, "POST"),
    page("/bank/payees", show_payees, "POST", is_long=True),
    page("/bank/left-out", choose_left_out, "POST"),
)
