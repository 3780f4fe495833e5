"""A new account that the bank connector cannot pay is refused, and a replay repeats each result."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from msgspec import structs

from banks.iso20022.payments.routing_store import record_reach
from banks.iso20022.payments.store import claim_journal
from banks.iso20022.profile import read_profile
from banks.iso20022.server import watch_journal
from banks.wire import TransferRequest
from holdfast.sellers.store import find_reach
from tests.integration.command_support.client_accounts import BY_TWO
from tests.workflow_support.events import fresh
from tests.workflow_support.iso_connector import PROFILE, Connector
from tests.workflow_support.shops import HandlerShop

TERMS = 'plain_accounts = true\naddress = { town = "Berlin", country = "DE" }\n'
ADDRESS = {"town": "Recife", "country": "BR"}
BRAZILIAN = {
    "type": "bank_account",
    "country": "BR",
    "bank_code": "341",
    "account_number": "12345-6",
    "holder_name": "Ana Lima",
    "address": ADDRESS,
}
WITH_BIC = BRAZILIAN | {"bank_code": "ITAUBRSP"}
SWISS = {"type": "iban", "iban": "CH9300762011623852957", "holder_name": "Ana Lima"}
QR_IBAN = SWISS | {"iban": "CH44 3199 9123 0008 8901 2"}
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)


class Bank(Connector):
    def change(self, **terms):
        self.restart(payments=self.profile.payments.model_copy(update=terms))

    def run(self, *, page=100):
        """Serve the payout worker's request for a page of returns, then run the connector's periodic work."""
        self.book.returns_after(0, page)
        watch_journal(self.engine, self.profile, self.vault, polled_at=self.book.polled_at)

    def last_ran(self, ago):
        with self.engine.begin() as connection:
            then = datetime.now(UTC) - ago
            record_reach(connection, self.profile, polled_at=then, now=then)
        self.execute(f"UPDATE connector.journal SET reach_at = '{then}'")

    def last_ran_as_0_10(self, ago):
        """Leave the record of release 0.10, which accepts QR-IBANs."""
        self.last_ran(ago)
        self.execute("UPDATE connector.journal SET reach = reach #- '{routing,qr_ibans_refused_since}'")

    def refusal_of(self, destination):
        """Submit a payout, and return the reason for which it fails."""
        request = {"end_to_end_id": fresh("w"), "amount": 100, "currency": "EUR", "destination_id": "d"}
        request |= {"destination": destination, "creditor_address": destination.get("address")}
        return self.book.submit(TransferRequest.model_validate_json(json.dumps(request))).answer["reason"]


@pytest.fixture
def bank(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE.replace("[folders]", f"{TERMS}[folders]"))
    bank = Bank(engine, read_profile(tmp_path / "bank.toml"))
    with engine.begin() as connection:
        claim_journal(connection, bank.profile.bank.id)
    yield bank
    bank.execute("DELETE FROM connector.journal")
    bank.kept.close()


@pytest.fixture
def shop(harness):
    return HandlerShop(harness, currency="EUR")


def enrol(shop, destination, *, seller=None, replayed_from=None, **more):
    """Return the refusal's detail, or None. `replayed_from` is how long ago the request first arrived."""
    event = shop.platform.enrols(seller or fresh("s"), destination=destination, **more)
    if replayed_from is not None:
        signed_at = int((datetime.now(UTC) - replayed_from).timestamp())
        event = structs.replace(
            event, is_replayed=True, message=structs.replace(event.message, timestamp=signed_at)
        )
    [answer] = shop.harness.send_seller_requests(event)
    assert (answer.type, answer.data.get("reason")) in {
        ("seller.accepted", None),
        ("seller.rejected", "invalid_data"),
    }
    return answer.data.get("detail")


@pytest.mark.parametrize(("country", "code"), [("BR", "341"), ("MX", "012"), ("ID", "014")])
def test_unpayable_national_bank_code_is_refused_but_its_bic_is_paid(bank, shop, country, code):
    bank.run()
    national = BRAZILIAN | {"country": country, "bank_code": code}
    detail = enrol(shop, national, seller="s-1", password="the first password")
    assert detail.startswith("sealed.destination.bank_code: Input should be a BIC")
    # The refusal has set no password, and has not used up the destination's id.
    corrected = national | {"bank_code": f"BANK{country}22"}
    assert enrol(shop, corrected, seller="s-1") is None
    assert bank.refusal_of(national) == "RC08"
    assert bank.refusal_of(corrected) is None


@pytest.mark.parametrize(
    ("destination", "terms", "field"),
    [
        (WITH_BIC, {"plain_accounts": False}, "type"),
        (WITH_BIC | {"address": None}, {}, "address"),
        (WITH_BIC | {"address": None}, {"require_addresses": False}, None),
        (WITH_BIC, {"address": None}, "country"),
        (WITH_BIC, {"non_sepa": False}, "country"),
        (WITH_BIC, {"non_sepa": False, "service_level": "URGP"}, None),
        (BRAZILIAN | {"bank_code": "ITAUBR11"}, {"version": "pain.001.001.03"}, "bank_code"),
        (BRAZILIAN | {"country": "CN"}, {}, None),
        (BRAZILIAN | {"country": "DE", "address": None}, {"require_domestic_addresses": True}, "address"),
        (SWISS, {}, None),
        (SWISS, {"address": None}, "iban"),
        (SWISS | {"holder_name": "张三"}, {}, "holder_name"),
        (SWISS | {"holder_name": "张三"}, {"guess_readings": True}, None),
        (SWISS | {"holder_name": "张三"}, {"characters": "any"}, None),
    ],
)
def test_an_account_is_refused_exactly_if_its_payout_would_fail(bank, shop, destination, terms, field):
    bank.change(**terms)
    bank.run()
    detail = enrol(shop, destination)
    assert (detail and detail.partition(":")[0]) == (field and f"sealed.destination.{field}")
    assert (bank.refusal_of(destination) is None) == (field is None)


def test_account_is_accepted_if_any_paying_account_can_pay_it(bank, shop):
    [euros, *_] = bank.profile.accounts
    dollars = euros.model_copy(update={"id": "123", "currency": "USD", "bic": "CHASUS33"})
    bank.restart(accounts=(euros, dollars))
    bank.run()
    assert enrol(shop, BRAZILIAN | {"country": "US", "bank_code": "021000021", "address": None}) is None


def test_no_account_is_refused_when_the_bank_is_not_the_connector(bank, shop):
    assert enrol(shop, BRAZILIAN) is None
    # It only reads statements or providers' reports, and `holdfast doctor` probes it.
    bank.run(page=1)
    assert enrol(shop, BRAZILIAN) is None
    bank.last_ran(DAY + HOUR)
    bank.run(page=1)
    assert enrol(shop, BRAZILIAN) is None
    bank.run()
    assert enrol(shop, BRAZILIAN) is not None


def test_already_enrolled_unpayable_account_can_be_enrolled_again(bank, shop):
    bank.run()
    # Releases before 0.10 recorded no routing, and so accepted the account.
    bank.execute("UPDATE connector.journal SET reach = reach - 'routing'")
    assert enrol(shop, BRAZILIAN, seller="s-1") is None
    bank.run()
    assert enrol(shop, BRAZILIAN, seller="s-1") is None
    assert enrol(shop, BRAZILIAN, seller="s-1", destination_id="d-2") is not None


def test_a_changed_profile_applies_as_soon_as_the_connector_restarts(bank, shop):
    bank.change(plain_accounts=False)
    bank.run()
    bank.change(plain_accounts=True)
    bank.run(page=1)
    assert enrol(shop, WITH_BIC) is None
    assert enrol(shop, BRAZILIAN) is not None


@pytest.mark.parametrize("is_connector_back", [False, True])
def test_replay_after_a_long_connector_outage_accepts_the_same_accounts_as_before(
    bank, shop, is_connector_back
):
    bank.last_ran(3 * DAY)
    if is_connector_back:
        bank.restart()
        bank.run()
    before = 3 * DAY + HOUR
    after = 3 * DAY - HOUR
    assert enrol(shop, BRAZILIAN, replayed_from=before) is None
    assert enrol(shop, BRAZILIAN, seller="s-1", password="a mistyped one", replayed_from=after) is not None
    assert enrol(shop, WITH_BIC, seller="s-1", replayed_from=after) is None


def test_replay_keeps_an_account_that_was_payable_at_the_time(bank, shop):
    bank.last_ran(2 * HOUR)
    bank.change(plain_accounts=False)
    bank.run()
    assert enrol(shop, WITH_BIC, replayed_from=HOUR) is None
    assert enrol(shop, WITH_BIC) is not None


@pytest.mark.parametrize("is_connector_back", [False, True])
def test_replay_keeps_a_name_that_was_guessed_by_default_before_the_upgrade(bank, shop, is_connector_back):
    chinese = SWISS | {"holder_name": "张三"}
    bank.last_ran(2 * HOUR)
    # Release 0.12 guesses by default, and stores no default.
    bank.execute("UPDATE connector.journal SET reach = reach #- '{routing,terms,guess_readings}'")
    if is_connector_back:
        bank.run()
    assert enrol(shop, chinese, replayed_from=HOUR) is None
    bank.run()
    assert enrol(shop, chinese) is not None
    # Its workers may still run, and would take a missing key for true.
    assert bank.query("SELECT reach #>> '{routing,terms,guess_readings}' FROM connector.journal") == ["false"]


def test_a_replay_refuses_an_account_again_although_the_profile_has_changed(bank, shop):
    bank.last_ran(2 * HOUR)
    [euros, *_] = bank.profile.accounts
    bank.restart(
        accounts=(euros, euros.model_copy(update={"id": "123", "currency": "USD", "bic": "CHASUS33"}))
    )
    for _ in range(2):
        bank.run()
    assert enrol(shop, BRAZILIAN, seller="s-1", password="a mistyped one", replayed_from=HOUR) is not None
    assert enrol(shop, WITH_BIC, seller="s-1", replayed_from=HOUR) is None
    assert enrol(shop, BRAZILIAN, replayed_from=3 * HOUR) is None


def test_a_replay_keeps_an_account_that_only_the_changed_profile_can_pay(bank, shop):
    bank.change(plain_accounts=False)
    bank.last_ran(2 * HOUR)
    bank.change(plain_accounts=True)
    bank.run()
    assert enrol(shop, WITH_BIC, replayed_from=HOUR) is None


def test_a_refusal_for_the_profiles_missing_address_names_that_setting(bank, shop):
    bank.change(address=None)
    bank.run()
    assert "until the operator sets payments.address" in enrol(shop, SWISS)


@pytest.mark.parametrize(
    ("destination", "field"),
    [
        (QR_IBAN, "iban"),
        (WITH_BIC | {"account_number": "ch4431999123000889012"}, "account_number"),
    ],
)
def test_new_qr_iban_is_refused_and_the_ordinary_iban_is_accepted(bank, shop, destination, field):
    bank.run()
    detail = enrol(shop, destination, seller="s-1", password="the first password")
    assert detail.startswith(f"sealed.destination.{field}: Input should be the account's ordinary IBAN")
    assert enrol(shop, SWISS, seller="s-1") is None
    assert enrol(shop, destination, seller="s-1", destination_id="d-2") == detail


def test_qr_iban_accepted_before_the_connector_upgrade_stays_enrolled(bank, shop):
    bank.last_ran_as_0_10(HOUR)
    assert enrol(shop, QR_IBAN, seller="s-1") is None
    bank.run()
    assert enrol(shop, QR_IBAN, seller="s-1") is None
    assert bank.refusal_of(QR_IBAN) is None
    assert enrol(shop, QR_IBAN, seller="s-1", destination_id="d-2") is not None


@pytest.mark.parametrize("after_the_restore", ["connector down", "connector back", "profile changed"])
def test_replay_accepts_only_qr_iban_enrolments_that_predate_the_connector_upgrade(
    bank, shop, after_the_restore
):
    bank.last_ran_as_0_10(4 * HOUR)
    bank.last_ran(2 * HOUR)
    if after_the_restore == "profile changed":
        bank.change(plain_accounts=False)
    if after_the_restore != "connector down":
        bank.run()
    assert enrol(shop, QR_IBAN, replayed_from=3 * HOUR) is None
    assert enrol(shop, QR_IBAN, seller="s-1", password="a mistyped one", replayed_from=HOUR) is not None
    assert enrol(shop, SWISS, seller="s-1", replayed_from=HOUR) is None


def test_replay_after_restoring_a_0_10_backup_repeats_its_enrolment_results(bank, shop):
    bank.last_ran_as_0_10(3 * DAY)
    bank.run()
    assert enrol(shop, QR_IBAN, replayed_from=HOUR) is None
    assert enrol(shop, BRAZILIAN, replayed_from=HOUR) is not None


@pytest.mark.parametrize(
    ("account", "problem"),
    [(BRAZILIAN, "bank_code: Input should be a BIC"), (QR_IBAN, "iban: Input should be the account's")],
)
def test_operators_cannot_add_an_unpayable_account(cli, bank, shop, tmp_path, *, account, problem):
    bank.run()

    def add(account):
        (file := tmp_path / "account.json").write_text(json.dumps(account))
        return cli("shop", "destination", "add", shop.id, "main", "--file", str(file), *BY_TWO)

    refused = add(account)
    assert refused.exit_code == 1
    assert problem in refused.err
    assert add(WITH_BIC).exit_code == 0


def test_the_seller_page_does_not_publish_the_paying_accounts(bank):
    bank.run()
    with bank.engine.connect() as connection:
        assert set(find_reach(connection)) == {"needs_latin", "max_name", "currencies"}
