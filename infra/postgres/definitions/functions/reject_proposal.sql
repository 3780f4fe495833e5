-- Reject a proposal that has not been executed, and erase its sealed content. Any operator may.
CREATE OR REPLACE FUNCTION reject_proposal(id bigint, because text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator('');
    was text;
BEGIN
    SELECT state INTO was FROM proposals WHERE proposal_id = id FOR UPDATE;
    IF was = 'rejected' THEN
        RETURN;
    END IF;
    IF was IS NULL OR was NOT IN ('given', 'proposed', 'approved') THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001', MESSAGE =
            coalesce(format('proposal %s is %s', id, was), format('there is no proposal %s', id));
    END IF;
    UPDATE proposals SET state = 'rejected', decided_by = me, decided_login = session_user,
                         decided_why = because, decided_at = clock_timestamp(), sealed = NULL
    WHERE proposal_id = id;
END
$$;
