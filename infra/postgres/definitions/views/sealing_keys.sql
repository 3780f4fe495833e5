-- The private decryption keys that have not been destroyed. The barrier keeps a reader's functions from
-- seeing signing keys. `encrypted_under` is the version and id of the vault's key.
CREATE OR REPLACE VIEW sealing_keys WITH (security_barrier) AS
SELECT kid, created_at, not_after, private_encrypted,
       substring(private_encrypted, 1, 9) AS encrypted_under
FROM holdfast_keys WHERE use = 'enc' AND private_encrypted <> '';
