"""Scripts that simulate passkey providers which depart from what browsers do by themselves."""

# Like an extension, it returns plain data. `isLast` puts the statement after the authenticator data.
KEEPS_ATTESTATION = """isLast => {
    const create = navigator.credentials.create.bind(navigator.credentials);
    const text = (word) => [0x60 + word.length, ...new TextEncoder().encode(word)];
    const bytes = ({ length }) => length < 256 ? [0x58, length] : [0x59, length >> 8, length & 255];
    navigator.credentials.create = async (options) => {
        const { response } = await create(options);
        const data = new Uint8Array(response.getAuthenticatorData());
        const certificate = crypto.getRandomValues(new Uint8Array(3_900));
        const entries = [
            [...text("attStmt"), 0xa1, ...text("x5c"), 0x81, ...bytes(certificate), ...certificate],
            [...text("authData"), ...bytes(data), ...data],
        ];
        if (isLast) entries.reverse();
        const attestationObject = Uint8Array.from([0xa3, ...text("fmt"), ...text("tpm"), ...entries.flat()]);
        return { response: { clientDataJSON: response.clientDataJSON, attestationObject } };
    };
}"""
NEEDS_RP_ID = """() => {
    for (const method of ["create", "get"]) {
        const native = navigator.credentials[method].bind(navigator.credentials);
        navigator.credentials[method] = async (options) => {
            if (!(options.publicKey.rp?.id ?? options.publicKey.rpId)) throw new TypeError("No RP ID");
            return native(options);
        };
    }
}"""
NEEDS_SHORT_NAMES = """() => {
    const create = navigator.credentials.create.bind(navigator.credentials);
    navigator.credentials.create = async (options) => {
        const { name, displayName } = window.user = options.publicKey.user;
        if ([name, displayName].some(one => new Blob([one]).size > 64)) throw new TypeError("Too long");
        return create(options);
    };
}"""
WEB_VIEW = """() => {
    const refuse = async () => { throw new DOMException("Not allowed", "NotAllowedError") };
    Object.assign(navigator.credentials, { create: refuse, get: refuse });
}"""
