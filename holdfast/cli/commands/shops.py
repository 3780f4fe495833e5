"""`holdfast shop`: shops, their terms, keys, collection accounts and closure."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function, lazy_group
from holdfast.office.shops.onboarding.connection import CONNECTION_OPTIONS

_OPTION_GROUPS = {
    "Protection period": (
        "protection_days", "period_starts", "delivery_days", "postpone_days", "release_undelivered",
        "funding", "exposure",
    ),
    "Commission, refunds and sellers": (
        "fee_bps", "refund_days", "refund_advance", "credit_limit",
        "verification", "require_passkey", "scheduled_payouts",
    ),
    "Incoming transfers": (
        "prefix", "account", "bank", "grace_days", "tolerance", "accept_overpayments",
        "return_after_days", "return_limit", "unpaid_days",
    ),
    "Connection": (*CONNECTION_OPTIONS, "terms_only"),
}  # fmt: skip

app = typer.Typer(help="Manage shops: terms, keys, limits, payouts and closure.", no_args_is_help=True)
key_app = typer.Typer(help="A shop's signing keys.", no_args_is_help=True)
page_app = typer.Typer(help="The page on which a shop's sellers withdraw their money.", no_args_is_help=True)
collection_app = typer.Typer(
    help="Manage the accounts and reference prefixes that identify a shop's incoming transfers.",
    no_args_is_help=True,
)
app.add_typer(key_app, name="key")
lazy_group(app, "api-key", "holdfast.office.shops.keys.cli:app")
lazy_group(app, "destination", "holdfast.office.payouts.platform_payout_cli:destination_app")
lazy_group(app, "payout", "holdfast.office.payouts.platform_payout_cli:payout_app")
app.add_typer(collection_app, name="collection")
lazy_group(app, "webhook", "holdfast.office.shops.webhook_cli:app")
app.add_typer(page_app, name="page")
lazy_command(
    app,
    "create",
    "holdfast.office.shops.onboarding.commands:CreateShop",
    runner="holdfast.office.shops.onboarding.cli:onboard",
    groups=_OPTION_GROUPS,
)
lazy_command(
    app,
    "update",
    "holdfast.office.shops.terms.commands:UpdateShop",
    groups=_OPTION_GROUPS,
    show_defaults=False,
)
lazy_function(app, "list", "holdfast.office.shops.cli:list_shops")
lazy_command(app, "suspend", "holdfast.office.shops.commands:SuspendShop")
lazy_command(app, "resume", "holdfast.office.shops.commands:ResumeShop")
lazy_command(app, "close", "holdfast.office.shops.commands:CloseShop")
lazy_command(app, "limits", "holdfast.office.payouts.limit_commands:ChangeShopLimits")
lazy_command(app, "deposit", "holdfast.office.cards.commands:BookDeposit")
lazy_command(app, "carry-over", "holdfast.office.shops.carry_over.commands:CarryOverBalances")
lazy_command(key_app, "add", "holdfast.office.shops.keys.commands:AddShopKey")
lazy_command(key_app, "expire", "holdfast.office.shops.keys.commands:ExpireShopKey")
lazy_command(key_app, "revoke", "holdfast.office.shops.keys.commands:RevokeShopKey")
lazy_command(page_app, "enable", "holdfast.office.shops.seller_page_commands:EnablePage")
lazy_command(page_app, "disable", "holdfast.office.shops.seller_page_commands:DisablePage")
lazy_command(collection_app, "add", "holdfast.office.shops.collection.commands:AddCollection")
lazy_command(collection_app, "end", "holdfast.office.shops.collection.commands:EndCollection")
lazy_function(app, "check-carry-over", "holdfast.office.shops.carry_over.cli:check_carry_over")
lazy_function(app, "broker-user", "holdfast.office.shops.cli:print_broker_user")
lazy_function(key_app, "list", "holdfast.office.shops.cli:list_keys")
lazy_function(collection_app, "list", "holdfast.office.shops.cli:list_collection")
lazy_function(app, "remaining", "holdfast.office.shops.cli:show_remaining")
lazy_function(app, "exposure", "holdfast.office.shops.cli:show_exposure")
