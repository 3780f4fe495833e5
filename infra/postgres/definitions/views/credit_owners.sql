-- The shop that a bank credit's account or reference identifies, if any. A credit that names an account of
-- another bank has no owner. `OFFSET 0` makes PostgreSQL compute a subquery's columns once, not at each use.

{% macro is_another_banks(key) -%}
CASE WHEN {{ key }} IS NULL
       OR EXISTS (SELECT FROM bank_accounts AS a
                  WHERE (a.bank_id, a.account_key) = (c.bank_id, {{ key }}) OFFSET 0)
       OR EXISTS (SELECT FROM collection_accounts AS a
                  WHERE (a.bank_id, a.account_key) = (c.bank_id, {{ key }}) OFFSET 0)
     THEN false
     ELSE EXISTS (SELECT FROM bank_accounts AS a WHERE a.account_key = {{ key }})
       OR EXISTS (SELECT FROM collection_accounts AS a WHERE a.account_key = {{ key }})
END
{%- endmacro %}

CREATE OR REPLACE VIEW credit_owners AS
SELECT c.credit_id,
       CASE WHEN NOT at_wrong_bank THEN coalesce(
           (SELECT a.shop_id FROM collection_accounts AS a
            WHERE (a.bank_id, a.account_key) = (c.bank_id, coalesce(keys.collection_key, keys.account_key))),
           -- Several prefixes may match, but they belong to one shop.
           (SELECT p.shop_id FROM reference_prefixes AS p
            WHERE p.prefix = ANY(ARRAY[
                left(part, 1), left(part, 2), left(part, 3), left(part, 4), left(part, 5), left(part, 6),
                left(part, 7), left(part, 8), left(part, 9), left(part, 10), left(part, 11), left(part, 12)])
            LIMIT 1)
       ) END AS shop_id,
       at_wrong_bank
FROM bank_credits AS c
CROSS JOIN LATERAL (
    SELECT {{ comparable_sql("c.bank_reference") }} AS reference,
           {{ comparable_sql("c.account") }} AS account_key,
           {{ comparable_sql("c.collection_account") }} AS collection_key
    OFFSET 0
) AS keys
CROSS JOIN LATERAL (
    SELECT CASE WHEN reference ~ '^RF[0-9]{2}' THEN substr(reference, 5) ELSE reference END AS part,
           {{ is_another_banks("keys.account_key") }}
           OR {{ is_another_banks("keys.collection_key") }} AS at_wrong_bank
    OFFSET 0
) AS checked;
