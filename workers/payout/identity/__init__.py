"""
Who a seller is, and where they are paid.

Subjects, lowest first. Apart from its operator commands, each imports only those listed before it.

    destinations  sellers' and shops' bank accounts, and the look-up of a seller
    links         links to the seller page
    passkeys      which requests need a passkey
    passwords     checks a request's passkey and password; resets
    verification  verdicts on sellers' identities, and the names on their accounts
"""
