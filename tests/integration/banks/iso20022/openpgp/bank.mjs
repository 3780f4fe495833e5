// The bank's side of PGP, in OpenPGP.js: one JSON request per line, one JSON answer per line. Bytes are Base64.
import { createInterface } from "node:readline";
import * as openpgp from "openpgp";

const bytes = (text) => Buffer.from(text, "base64");
const base64 = (data) => Buffer.from(data).toString("base64");
const all = (keys) => Promise.all(keys.map((armoredKey) => openpgp.readKey({ armoredKey })));

const requests = {
  async key({ name, daysOld = 0, days = 0, subkeys = [{}], ...options }) {
    const date = new Date(Date.now() - daysOld * 86_400_000 - 60_000);
    const key = await openpgp.generateKey({
      userIDs: [{ name }], date, keyExpirationTime: days * 86_400, subkeys, format: "object", ...options,
    });
    return {
      private: key.privateKey.armor(),
      public: key.publicKey.armor(),
      fingerprint: key.publicKey.getFingerprint().toUpperCase(),
    };
  },

  async write({ content, to, by, format, daysAgo = 0 }) {
    const date = new Date(Date.now() - daysAgo * 86_400_000);
    const message = await openpgp.createMessage({ binary: bytes(content), date });
    const signingKeys = await all(by);
    if (!to.length) return base64(await openpgp.sign({ message, signingKeys, format, date }));
    return base64(await openpgp.encrypt({ message, encryptionKeys: await all(to), signingKeys, format, date }));
  },

  async read({ content, key, by, format }) {
    const message = await openpgp.readMessage(
      format === "armored" ? { armoredMessage: bytes(content).toString() } : { binaryMessage: bytes(content) },
    );
    const { data, filename } = await openpgp.decrypt({
      message, decryptionKeys: await all([key]), verificationKeys: await all([by]), expectSigned: true, format: "binary",
    });
    return { content: base64(data), filename };
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const { request, ...values } = JSON.parse(line);
  const answer = await requests[request](values).then((result) => ({ result }), (error) => ({ error: `${error}` }));
  console.log(JSON.stringify(answer));
}
