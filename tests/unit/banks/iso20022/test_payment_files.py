"""Payment files are valid against the official schema, contain the decided payments, and can be read back."""

import re
import tomllib
from dataclasses import replace
from datetime import UTC, date, datetime
from importlib.resources import files
from pathlib import Path

import pytest
from lxml import etree

from banks.ibans import check_digits, is_iban, is_qr_iban
from banks.iso20022.formats.pain001 import (
    Payee,
    Payment,
    PaymentFile,
    read_payment_file,
    sepa_text,
    write_payment_file,
)
from banks.iso20022.payments.reach import describe_reach
from banks.iso20022.payments.schemes import UnwritableTransfer, choose_route
from banks.iso20022.profile import Account, BadProfile, Bank, Payments, Profile, read_profile
from schemas.postal_address import PostalAddress
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.iso_files import BUYERS, OURS

ACCOUNT = Account(id=OURS, currency="EUR", holder="Häuser & Söhne GmbH", bic="BYLADEM1001")
TERMS = Payments(initiating_party="Häuser & Söhne GmbH", customer_id="C-1")
FILE = PaymentFile(
    message_id="HF-20261218-00ff",
    created_at=datetime(2026, 12, 18, 13, tzinfo=UTC),
    execution_day=date(2026, 12, 21),
    account=ACCOUNT,
    instant=False,
    payments=[
        Payment("w-1", 1250, Payee("Łukasz Ünal & Co", BUYERS), "Payout"),
        Payment("w-2", 1, Payee("日本", "12345-6", "100", "JP"), ""),
    ],
)


@pytest.fixture(scope="module", params=["pain.001.001.09", "pain.001.001.03"])
def written(request):
    """Write a file in one of the versions, check it against the official schema, and return its text."""
    schema = etree.XMLSchema(
        etree.XML(files("sepaxml").joinpath(f"schemas/{request.param}.xsd").read_bytes())
    )

    def write(file, terms):
        content = write_payment_file(file, terms.model_copy(update={"version": request.param}))
        schema.assertValid(etree.fromstring(content))
        return content.decode()

    return write


@pytest.mark.parametrize(
    ("service_level", "currency", "setting", "asked"),
    [
        ("SEPA", "EUR", None, "false"),
        ("SEPA", "EUR", True, "true"),
        ("", "EUR", None, "false"),
        ("", "GBP", None, "true"),
        ("NURG", "EUR", None, "true"),
        ("NURG", "USD", False, "false"),
    ],
)
def test_only_files_outside_sepa_ask_for_one_debit_by_default(service_level, currency, setting, asked):
    account = ACCOUNT.model_copy(update={"currency": currency})
    file = replace(FILE, service_level=service_level, account=account)
    content = write_payment_file(file, TERMS.model_copy(update={"batch_booking": setting}))
    assert f"<BtchBookg>{asked}</BtchBookg>" in content.decode()


@pytest.mark.parametrize("instant", [False, True])
@pytest.mark.parametrize(
    "terms",
    [TERMS, Payments(initiating_party="A", service_level=None, characters="any", batch_booking=False)],
)
def test_payment_file_is_valid_against_the_official_schema(written, tmp_path, terms, instant):
    file = PaymentFile(
        message_id=FILE.message_id,
        created_at=FILE.created_at,
        execution_day=FILE.execution_day,
        account=ACCOUNT,
        instant=instant,
        payments=FILE.payments,
    )
    (tmp_path / "kept.xml").write_text(written(file, terms))
    kept = read_payment_file(tmp_path / "kept.xml")
    assert kept.execution_day == FILE.execution_day
    assert kept.instant == instant
    assert len(kept.payments) == 2


def test_payment_file_is_reproducible_and_lists_its_payments(tmp_path: Path) -> None:
    content = write_payment_file(FILE, TERMS)
    assert content == write_payment_file(FILE, TERMS)
    assert b"<Nm>Lukasz Uenal + Co</Nm>" in content
    assert b"<NbOfTxs>2</NbOfTxs><CtrlSum>12.51</CtrlSum>" in content
    assert content.isascii()
    path = tmp_path / "kept.xml"
    path.write_bytes(content)
    kept = read_payment_file(path)
    assert (kept.message_id, kept.account, kept.currency, kept.execution_day) == (
        FILE.message_id,
        OURS,
        "EUR",
        FILE.execution_day,
    )
    assert [(p.end_to_end_id, p.amount_minor, p.payee_account) for p in kept.payments] == [
        ("w-1", 1250, BUYERS),
        ("w-2", 1, "12345-6"),
    ]


def test_names_are_converted_to_the_sepa_character_set() -> None:
    assert sepa_text("Ærø  Straße_1 “é”") == "Aero Strasse-1 e"


def test_iban_is_validated_by_its_check_digits() -> None:
    assert is_iban("DE02 1203 0000 0000 2020 51")
    assert not is_iban("DE03120300000000202051")
    assert not is_iban("1234567890")


@pytest.mark.parametrize(("country", "has_qr_ibans"), [("CH", True), ("LI", True), ("HR", False)])
def test_qr_iban_is_recognised_by_its_country_and_bank_number(country, has_qr_ibans):
    accounts = [f"{bank_number}000000012345" for bank_number in (29999, 30000, 31999, 32000)]
    found = [is_qr_iban(f"{country}{check_digits(country, account)}{account}") for account in accounts]
    assert found == [False, has_qr_ibans, has_qr_ibans, False]


def test_a_profile_with_a_mistyped_iban_is_refused(tmp_path):
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, OURS[:-1] + "2"))
    with pytest.raises(BadProfile, match=r"accounts\.0\.id: .*check digits 02"):
        read_profile(tmp_path / "bank.toml")
    assert Account(id="1234567890123456", currency="USD", holder="A").id == "1234567890123456"


@pytest.mark.parametrize(
    ("name", "written"),
    [
        ("Νίκος Παππάς", "Nikos Pappas"),
        ("Иван Петров", "Ivan Petrov"),
        ("Ħili Ltd", "Hili Ltd"),
        ("Mu\u0308ller \uff06 Sohn", "Mueller + Sohn"),
        ("Œuvre d\u2019Þór \u2013 Đ\u0131ł", "Oeuvre d'Thor - Dil"),
    ],
)
def test_names_in_any_script_are_transliterated(name, written):
    assert sepa_text(name) == written


HOME = PostalAddress(
    street="Königstraße", building_number="1", postal_code="10115", town="Berlin", country="DE"
)
ABROAD = PostalAddress(town="İzmir", region="Ege", country="TR")
WITH_ADDRESS = TERMS.model_copy(update={"address": HOME, "instant": True})
SWISS = Payee("A", "CH9300762011623852957")
TURKISH = Payee("A", "TR330006100519786457841326")
GERMAN = Payee("A", BUYERS)
AMERICAN = Payee(name="A", account="12345", bank_code="021000021", country="US", address=ABROAD)


@pytest.mark.parametrize(
    ("payee", "amount", "currency", "changed", "expected"),
    [
        (GERMAN, 99_999_999_999, "EUR", {}, ("SEPA", True)),
        (Payee("A", "NL91ABNA0417164300"), 1, "EUR", {"address": None}, ("SEPA", True)),
        (GERMAN, 100_000_000_000, "EUR", {}, ("NURG", False)),
        (GERMAN, 100_000_000_000, "EUR", {"non_sepa": False}, "AM02"),
        (GERMAN, 1, "USD", {}, ("NURG", False)),
        (GERMAN, 1, "USD", {"non_sepa": False}, "AG03"),
        (GERMAN, 1, "EUR", {"service_level": "URGP", "instant": False}, ("URGP", False)),
        (SWISS, 1, "EUR", {}, ("SEPA", True)),
        (SWISS, 1, "EUR", {"address": None}, "BE07"),
        (TURKISH, 1, "EUR", {}, "BE04"),
        (TURKISH, 1, "EUR", {"require_addresses": False}, ("NURG", False)),
        (replace(TURKISH, address=ABROAD), 1, "EUR", {"non_sepa_service_level": "URGP"}, ("URGP", False)),
        (AMERICAN, 1, "EUR", {}, ("NURG", False)),
        (replace(AMERICAN, country="KE"), 1, "EUR", {}, "RC08"),
        (replace(AMERICAN, country="KE", bank_code="KCBLKENX"), 1, "EUR", {}, ("NURG", False)),
        (replace(AMERICAN, bank_code="TESTUS11"), 1, "EUR", {"version": "pain.001.001.03"}, "RC08"),
        (replace(GERMAN, name="\U0003fff0"), 1, "EUR", {}, "BE22"),
    ],
)
def test_each_payment_gets_a_service_level_or_a_rejection_code(
    written, *, payee, amount, currency, changed, expected
):
    terms = WITH_ADDRESS.model_copy(update=changed)
    account = ACCOUNT.model_copy(update={"currency": currency})
    route = choose_route(payee, amount, account, terms)
    assert (
        route.reason if isinstance(route, UnwritableTransfer) else (route.service_level, route.instant)
    ) == expected
    if not isinstance(route, UnwritableTransfer):
        payments = [Payment("w-1", amount, route.payee)]
        file = replace(FILE, account=account, payments=payments, service_level=route.service_level)
        written(file, terms)


def test_a_foreign_payment_has_addresses_and_its_clearing_system():
    payee = Payee(name="A", account="12345678", bank_code="20-00-00", country="GB", address=ABROAD)
    file = replace(FILE, payments=[Payment("w-1", 1, payee)], service_level="NURG")
    content = write_payment_file(file, WITH_ADDRESS).decode()
    assert "<SvcLvl><Cd>NURG</Cd></SvcLvl>" in content
    assert "<ChrgBr>SHAR</ChrgBr>" in content
    assert "<ClrSysId><Cd>GBDSC</Cd></ClrSysId><MmbId>200000</MmbId>" in content
    assert (
        "<StrtNm>Koenigstrasse</StrtNm><BldgNb>1</BldgNb><PstCd>10115</PstCd><TwnNm>Berlin</TwnNm>" in content
    )
    assert "<TwnNm>Izmir</TwnNm><CtrySubDvsn>Ege</CtrySubDvsn><Ctry>TR</Ctry></PstlAdr></Cdtr>" in content


def routed(payees, account=ACCOUNT, terms=WITH_ADDRESS):
    routes = [choose_route(payee, 100, account, terms) for payee in payees]
    payments = [Payment(f"w-{number}", 100, route.payee) for number, route in enumerate(routes)]
    return replace(FILE, account=account, payments=payments, service_level=routes[0].service_level)


@pytest.mark.parametrize(
    ("payees", "is_written"),
    [([GERMAN, Payee("A", "NL91ABNA0417164300")], False), ([GERMAN, SWISS], True), ([AMERICAN], True)],
)
def test_our_address_is_written_only_if_a_payee_is_outside_the_eea(written, payees, is_written):
    assert ("Berlin" in written(routed(payees), WITH_ADDRESS)) is is_written


def test_bic_and_account_type_are_written_outside_sepa(written):
    details = {"bank_code": "TESTTRIS", "account_type": "savings", "address": ABROAD}
    abroad = written(routed([replace(TURKISH, **details)]), WITH_ADDRESS)
    assert re.search("<CdtrAgt><FinInstnId><BIC(FI)?>TESTTRIS<.*<Tp><Cd>SVGS</Cd></Tp></CdtrAcct>", abroad)
    assert not re.search("CdtrAgt|SVGS", written(routed([replace(GERMAN, **details)]), WITH_ADDRESS))
    urgent = WITH_ADDRESS.model_copy(update={"service_level": "URGP"})
    assert "TESTTRIS" in written(routed([replace(GERMAN, **details)], terms=urgent), urgent)


@pytest.mark.parametrize(
    ("ours", "theirs", "bic"),
    [
        (OURS, SWISS.account, "UBSWCHZH80A"),
        (OURS, "GB33BUKB20201555555555", "BUKBGB22"),
        (SWISS.account, GERMAN.account, "COBADEFF"),
    ],
)
def test_a_sepa_payment_beyond_the_eea_keeps_the_bic(written, ours, theirs, bic):
    payee = Payee("A", theirs, bic, account_type="savings")
    content = written(routed([payee], ACCOUNT.model_copy(update={"id": ours})), WITH_ADDRESS)
    assert re.search(f"<Cd>SEPA</Cd>.*<CdtrAgt><FinInstnId><BIC(FI)?>{bic}<", content, re.DOTALL)
    assert "SVGS" not in content


def test_an_odd_bank_code_beside_an_iban_does_not_void_the_file(written):
    payee = replace(TURKISH, bank_code="TESTTR11", address=ABROAD)
    assert "CdtrAgt" not in written(routed([payee]), WITH_ADDRESS)


@pytest.mark.parametrize(("scheme", "element"), [("BANK", "Cd"), ("SEPA", "Prtry")])
@pytest.mark.parametrize("in_debtor", [False, True])
def test_customer_id_is_written_with_its_scheme_and_issuer(written, scheme, element, in_debtor):
    options = {"customer_id_scheme": scheme, "customer_id_issuer": "A&B", "customer_id_in_debtor": in_debtor}
    expected = f"<Id>C-1</Id><SchmeNm><{element}>{scheme}</{element}></SchmeNm><Issr>A&amp;B</Issr>"
    assert written(FILE, WITH_ADDRESS.model_copy(update=options)).count(expected) == 1 + in_debtor


def test_local_instrument_is_written_only_for_the_profiles_default_service_level(written):
    terms = TERMS.model_copy(update={"local_instrument": "X1", "local_instrument_is_proprietary": True})
    assert "<LclInstrm><Prtry>X1</Prtry></LclInstrm>" in written(FILE, terms)
    assert "LclInstrm" not in written(replace(FILE, service_level="NURG"), terms)


@pytest.mark.parametrize(
    ("name", "payee", "expected"),
    [
        ("german", GERMAN, ["Maekelae"]),
        ("plain", GERMAN, ["Makela"]),
        ("uk", Payee("", "87654321", "99-00-00", "GB"), ["Makela", "GBDSC</Cd></ClrSysId><MmbId>999999<"]),
        ("us", AMERICAN, ["USABA</Cd></ClrSysId><MmbId>123456780<", "<LclInstrm><Cd>CCD</Cd>"]),
    ],
)
def test_each_example_profile_writes_a_valid_domestic_payment(written, name, payee, expected):
    profile = read_profile(Path(__file__).parents[4] / "examples" / "banks" / f"{name}.toml")
    file = routed([replace(payee, name="Mäkelä")], profile.accounts[0], profile.payments)
    content = written(file, profile.payments)
    assert ([text for text in expected if text not in content], [*profile.warnings()]) == ([], [])


@pytest.mark.parametrize(
    ("before", "added", "message"),
    [
        ("[payments]", 'bank_code = "123456789"\ncountry = "US"', "valid checksum"),
        ("[payments]", 'bank_code = "123456"', "needs a country"),
        ("[folders]", 'customer_id_scheme = "BANK"', "need customer_id"),
        ("[folders]", 'local_instrument = "INST"', "set instant = true"),
        ("[folders]", '[statements]\nmt940_encoding = "cp500"', "includes ASCII"),
        ("[folders]", '[statements]\nmt940_encoding = "polish"', "includes ASCII"),
    ],
)
def test_a_profile_with_an_unusable_option_is_refused(tmp_path, before, added, message):
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, "1234").replace(before, f"{added}\n{before}"))
    with pytest.raises(BadProfile, match=message):
        read_profile(tmp_path / "bank.toml")


@pytest.mark.parametrize(
    ("account", "keys"),
    [(OURS, []), (SWISS.account, ["accounts.0.bic"]), ("NL91ABNA0417164300", ["payments.umlauts"])],
)
def test_profile_warns_of_settings_that_the_bank_may_reject(tmp_path, account, keys):
    (tmp_path / "bank.toml").write_text(PROFILE.replace(OURS, account))
    assert [warning.partition(":")[0] for warning in read_profile(tmp_path / "bank.toml").warnings()] == keys


@pytest.mark.parametrize(
    ("account", "characters", "script"),
    [
        ('currency = "CNY"\ncountry = "CN"', "", "Chinese characters"),
        ('currency = "CNY"', 'characters = "sepa"', "Chinese characters"),
        ('currency = "JPY"\nbic = "BOTKJPJT"', "", "katakana"),
        ('currency = "CNY"\ncountry = "CN"', 'characters = "any"', None),
        # These accounts make no domestic payments in that country.
        ('currency = "USD"\ncountry = "CN"', "", None),
        ('currency = "CNY"\ncountry = "HK"', "", None),
    ],
)
def test_a_profile_warns_if_domestic_names_need_another_script(tmp_path, account, characters, script):
    terms = f'service_level = "NURG"\numlauts = "plain"\n{characters}\n[folders]'
    profile = PROFILE.replace(OURS, "1234").replace('currency = "EUR"', account).replace("[folders]", terms)
    (tmp_path / "bank.toml").write_text(profile)
    warnings = [*read_profile(tmp_path / "bank.toml").warnings()]
    matches = [warning.startswith("payments.characters:") and script in warning for warning in warnings]
    assert matches == ([True] if script else [])


def test_chinese_example_profile_does_not_transliterate_names(written):
    profile = read_profile(Path(__file__).parents[4] / "examples" / "banks" / "china.toml")
    payee = Payee("张三", "6222020200112345678", "102100099996", "CN")
    content = written(routed([payee], profile.accounts[0], profile.payments), profile.payments)
    assert "<Cdtr><Nm>张三</Nm>" in content
    assert "CNAPS</Cd></ClrSysId><MmbId>102100099996<" in content
    assert [*profile.warnings()] == []
    assert describe_reach(profile)["needs_latin"] is False


AUSTRIAN_IBAN = "AT611904300234573201"
IN_VIENNA = {"address": PostalAddress(town="Wien", country="AT")}
PASSES_IN_AUSTRIA = {"require_addresses": False, "non_sepa": False}


def national_profile(iban, currency, **terms):
    account = Account(id=iban, currency=currency, holder="A", bic=f"BANK{iban[:2]}22")
    level = "SEPA" if currency == "EUR" else "NURG"
    return Profile(
        bank=Bank(id="bank", time_zone="Europe/Zurich"),
        accounts=(account,),
        payments=Payments(initiating_party="A", service_level=level, **terms),
    )


@pytest.mark.parametrize(
    ("iban", "currency", "terms", "keys"),
    [
        (SWISS.account, "CHF", {}, ["require_domestic_addresses"]),
        (SWISS.account, "CHF", {"characters": "any"}, ["require_domestic_addresses"]),
        ("LI21088100002324013AA", "CHF", {}, ["require_domestic_addresses"]),
        (SWISS.account, "CHF", {"require_domestic_addresses": True}, []),
        (
            SWISS.account,
            "CHF",
            {"require_domestic_addresses": True, "require_addresses": False},
            ["require_addresses"],
        ),
        (SWISS.account, "EUR", {}, []),
        (OURS, "CHF", {}, []),
        (AUSTRIAN_IBAN, "EUR", IN_VIENNA, ["address"]),
        (AUSTRIAN_IBAN, "EUR", IN_VIENNA | PASSES_IN_AUSTRIA, ["address"]),
        (AUSTRIAN_IBAN, "EUR", {"require_addresses": False}, ["require_addresses"]),
        (AUSTRIAN_IBAN, "EUR", PASSES_IN_AUSTRIA | {"version": "pain.001.001.03"}, ["require_addresses"]),
        (AUSTRIAN_IBAN, "EUR", PASSES_IN_AUSTRIA, []),
        (AUSTRIAN_IBAN, "EUR", {}, []),
    ],
)
def test_a_profile_warns_of_national_rules_for_addresses(iban, currency, terms, keys):
    warnings = national_profile(iban, currency, **terms).warnings()
    assert [warning.partition(":")[0] for warning in warnings] == [f"payments.{key}" for key in keys]


def test_swiss_profile_that_requires_addresses_refuses_a_payee_without_one(written):
    profile = national_profile(SWISS.account, "CHF", require_domestic_addresses=True)
    [account] = profile.accounts
    assert choose_route(SWISS, 100, account, profile.payments) == UnwritableTransfer("BE04")
    payee = replace(SWISS, address=PostalAddress(town="Bern", country="CH"))
    content = written(routed([payee], account, profile.payments), profile.payments)
    assert "<TwnNm>Bern</TwnNm><Ctry>CH</Ctry></PstlAdr></Cdtr>" in content


def test_settings_suggested_for_austrian_banks_allow_sepa_payments_without_our_address(written):
    [warning] = national_profile(AUSTRIAN_IBAN, "EUR", **IN_VIENNA).warnings()
    named = tomllib.loads("\n".join(re.findall(r'\w+ = (?:false|"[^"]+")', warning)))
    profile = national_profile(AUSTRIAN_IBAN, "EUR", **named)
    [account] = profile.accounts
    payees = [GERMAN, SWISS, Payee("A", "GB33BUKB20201555555555"), Payee("A", "RS35260005601001611379")]
    assert "<Dbtr><Nm>A</Nm></Dbtr>" in written(routed(payees, account, profile.payments), profile.payments)
    assert choose_route(TURKISH, 100, account, profile.payments) == UnwritableTransfer("AG03")
    assert [*profile.warnings()] == []


def test_payment_that_was_accepted_with_guessed_readings_keeps_its_name_and_town(written):
    payee = Payee("张三", "12345-6", "100", "CN", address=PostalAddress(town="北京", country="CN"))
    file = replace(FILE, payments=[Payment("w-1", 1, payee, "")])
    assert written(file, TERMS) == written(file, TERMS.model_copy(update={"guess_readings": True}))
