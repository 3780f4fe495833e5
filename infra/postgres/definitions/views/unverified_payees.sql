-- The transfers whose id alone does not show that the bank has paid their payee. After a data loss, another
-- request can take the id of a payment that the ISO 20022 connector has recalled from its folder `kept`.
--   due      the connector has recalled the payment, and has not compared its account with a request's yet
--   differs  the payment went to another account, or a replay has found that the transfer's request displaced a
--            lost one, at any bank; and operators have not resolved the transfer as paid
--   unsent   Holdfast has not submitted it, so any payment with its id is from before a data loss

{% set tables = ("transfers", "refunds", "credit_returns") %}

CREATE OR REPLACE VIEW unverified_payees AS
SELECT c.end_to_end_id, c.payee_check, c.message_id, c.amount_minor, c.currency,
       coalesce({% for table in tables %}
           (SELECT state IN ('ready', 'sending', 'unknown', 'submitted') FROM {{ table }}
            WHERE end_to_end_id = c.end_to_end_id),{% endfor %}
           false) AS is_open
FROM (
    SELECT end_to_end_id, payee_check, message_id, amount_minor, currency FROM connector.transfers
    WHERE payee_check IN ('due', 'differs')
    UNION ALL
    SELECT taken.id, 'differs', NULL, NULL, NULL FROM replays, unnest(taken_transfer_ids) AS taken (id)
) AS c
WHERE NOT EXISTS (SELECT FROM ended_instructions WHERE end_to_end_id = c.end_to_end_id AND verdict = 'made'
                  OFFSET 0)
{%- for table in tables %}
UNION ALL
SELECT t.end_to_end_id, 'unsent', NULL, NULL, NULL, true FROM {{ table }} AS t WHERE t.state = 'ready'
{%- endfor %};
