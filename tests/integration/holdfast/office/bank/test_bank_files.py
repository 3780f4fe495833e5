"""`holdfast bank files`: showing, cancelling and resolving payment files and held payments."""

from banks.iso20022.payments.file_store import find_bank_files
from holdfast.office.history.bank_trail import find_files
from tests.workflow_support.events import fresh

REASON = "RVNM (Verification of Payee: the name does not match)"


def test_held_payment_shows_the_banks_reason_code_until_it_settles(cli, harness):
    file = fresh("HF")
    harness.execute(
        "INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,"
        " folder) VALUES (:file, 'ACC', 'EUR', false, now(), 'handed_over', '')",
        file=file,
    )
    for state in ("pending", "settled"):
        harness.execute(
            "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
            " message_id, bank_status, hold_reason)"
            " VALUES (:id, 5000, 'EUR', 'ACC', false, :state, :file, 'RVNM', :reason)",
            id=f"{file}-{state}",
            state=state,
            file=file,
            reason=REASON,
        )
    payments = cli("bank", "files", "show", file, "--json").json["payments"]
    assert [(payment["state"], payment["hold_reason"]) for payment in payments] == [
        ("pending", REASON),
        ("settled", None),
    ]
    shown = cli("bank", "files", "show", file).out
    assert shown.count("held at the bank") == 1
    assert shown.count("RVNM") == 1
    with harness.engine.connect() as connection:
        traced = [
            find_files(connection, [f"{file}-{state}"], [])[0]["reason"] for state in ("pending", "settled")
        ]
    assert traced == [f"held at the bank with {REASON}", ""]


def test_two_operators_can_cancel_only_a_held_payment(cli, harness):
    file = fresh("HF")
    harness.execute(
        "INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,"
        " folder) VALUES (:file, 'ACC', 'EUR', false, now(), 'handed_over', '')",
        file=file,
    )
    payments = {"held": ("pending", REASON), "accepted": ("pending", None), "paid": ("settled", REASON)}
    for name, (state, reason) in payments.items():
        harness.execute(
            "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
            " message_id, hold_reason) VALUES (:id, 5000, 'EUR', 'ACC', false, :state, :file, :reason)",
            id=f"{file}-{name}",
            state=state,
            file=file,
            reason=reason,
        )

    def states():
        return [payment["state"] for payment in cli("bank", "files", "show", file, "--json").json["payments"]]

    cancel = ("bank", "files", "cancel", file, f"--payment={file}-held", "--evidence=letter", "--by=ada")
    for other in ("accepted", "paid"):
        refused = cli(*cancel, f"--payment={file}-{other}", "--second-operator=grace")
        assert refused.exit_code == 1
        assert f"{other} is not a held payment" in refused.err
    assert states() == ["pending", "pending", "settled"]
    assert cli(*cancel, "--second-operator=grace").exit_code == 0
    assert states() == ["rejected", "pending", "settled"]


def test_only_an_unknown_or_long_unanswered_file_can_be_resolved(cli, harness):
    def resolve(change, outcome):
        harness.execute(
            "INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day,"
            " stage, folder, may_resend) VALUES (:file, 'ACC', 'EUR', false, now(), 'kept', '', true)",
            file=(file := fresh("HF")),
        )
        harness.execute(f"UPDATE connector.payment_files SET {change} WHERE message_id = :file", file=file)
        command = ("bank", "files", "resolve", file, f"--outcome={outcome}", "--evidence=letter")
        done = cli(*command, "--by=ada", "--second-operator=grace")
        stored = harness.value("SELECT resolution FROM connector.payment_files WHERE message_id = :f", f=file)
        assert (done.exit_code, stored) in ((0, outcome), (1, None))
        return done.err if done.exit_code else "resolved"

    unknown = "upload_stage = 'unknown'"
    submitted = "upload_stage = 'submitted', handed_over_at = now()"
    assert resolve(unknown, "resend") == resolve(unknown, "received") == "resolved"
    assert resolve(f"{submitted} - interval '25 hours'", "cancel") == "resolved"
    assert "already recorded" in resolve(f"{submitted} - interval '25 hours'", "received")
    assert "never uploaded again" in resolve(f"{unknown}, may_resend = false", "resend")
    for change in (submitted, "upload_stage = 'started'", f"{unknown}, answered_at = now()"):
        assert "not a payment file that is unknown" in resolve(change, "cancel")


def test_files_are_paged_newest_first_and_then_by_name(cli, harness):
    for file, day in (("b", 2), ("a", 1), ("d", 1), ("c", 2)):
        harness.execute(
            "INSERT INTO connector.received_files (file, sha256, state, received_at)"
            " VALUES (:file, convert_to(:file, 'UTF8'), 'read', make_date(2100, 1, :day))",
            file=file,
            day=day,
        )
    with harness.engine.connect() as connection:
        pages = [find_bank_files(connection, limit=2, after=after) for after in (None, "b", "c", "unknown")]
    assert [[row["file"] for row in page] for page in pages] == [["b", "c"], ["c", "a"], ["a", "d"], []]
