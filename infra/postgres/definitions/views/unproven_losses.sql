-- The unresolved data losses in which a payment file may have left that the ISO 20022 connector does not know.
-- Empty unless a connector uses this database. A proof holds for the loss as long as it was at that time.
CREATE OR REPLACE VIEW unproven_losses AS
SELECT f.forgotten_id, f.forgotten_from AS since, f.forgotten_until AS until,
       f.mark IS NULL AS is_assumed, f.server ->> 'is_declared' IS NOT NULL AS is_declared,
       coalesce(checks.is_listed, false) AS is_listed
FROM forgotten AS f
CROSS JOIN LATERAL (
    SELECT bool_and(listed IS NULL) AS is_proven, bool_or(listed IS NOT NULL) AS is_listed
    FROM connector.loss_checks AS c WHERE c.forgotten_id = f.forgotten_id AND c.lost_until >= f.forgotten_until
) AS checks
WHERE f.state <> 'ended' AND checks.is_proven IS NOT TRUE AND EXISTS (SELECT FROM connector.journal);
