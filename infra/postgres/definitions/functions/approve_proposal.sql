-- Approve another operator's open proposal. The caller needs one of the roles that it requires, and the
-- proposer must still be an operator.
CREATE OR REPLACE FUNCTION approve_proposal(id bigint, because text, in_json boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator('');
    asked proposals;
    problem text;
BEGIN
    SELECT * INTO asked FROM proposals WHERE proposal_id = id FOR UPDATE;
    -- Of one that is approved already the approver may ask again what became of it.
    IF asked.decided_login = session_user AND asked.state IN ('approved', 'done') THEN
        RETURN;
    END IF;
    PERFORM FROM operators WHERE login = asked.proposed_login AND removed_at IS NULL FOR SHARE;
    problem := CASE
        WHEN asked.proposal_id IS NULL THEN format('there is no proposal %s', id)
        WHEN asked.state = 'refused' THEN format('proposal %s is refused: %s', id, asked.complained)
        WHEN asked.state <> 'proposed' THEN format('proposal %s is %s', id, asked.state)
        WHEN asked.expires_at <= clock_timestamp() THEN format('proposal %s has expired', id)
        WHEN NOT FOUND THEN format('proposal %s is of %s, who is no operator any more', id,
                                   asked.proposed_by)
        WHEN asked.proposed_login = session_user OR asked.proposed_by = me
            THEN format('proposal %s is your own: it takes another operator', id)
        WHEN NOT EXISTS (SELECT FROM operators WHERE login = session_user AND removed_at IS NULL
                                                 AND roles && asked.takes_role)
            THEN format('proposal %s takes the role %s, which %s has not', id,
                        array_to_string(asked.takes_role, ' or '), me)
    END;
    IF problem IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001', MESSAGE = problem;
    END IF;
    UPDATE proposals SET state = 'approved', decided_by = me, decided_login = session_user,
                         decided_why = because, decided_at = clock_timestamp(), as_json = in_json
    WHERE proposal_id = id;
END
$$;
