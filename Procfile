payment: holdfast worker payment
bank-events: holdfast worker bank-events
escrow: holdfast worker escrow
payout: holdfast worker payout
query: holdfast worker query
relay: holdfast worker relay
exporter: holdfast worker exporter
bank: holdfast worker bank --optional
approvals: holdfast worker approvals
webhooks: holdfast worker webhooks --optional
console: holdfast worker console --optional
api: holdfast worker api --optional
sellers: holdfast worker sellers --optional
