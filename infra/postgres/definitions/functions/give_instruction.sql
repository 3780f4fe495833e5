-- Submit a command to the approvals worker under the caller's login, and return the proposal's id.
CREATE OR REPLACE FUNCTION give_instruction(
    named text, with_content jsonb, with_sealed bytea, because text, in_json boolean
) RETURNS bigint
LANGUAGE sql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
    INSERT INTO proposals (command, content, sealed, why, as_json, proposed_by, proposed_login,
                           expires_at)
    VALUES (named, with_content, with_sealed, because, in_json, acting_operator(''), session_user,
            clock_timestamp() + interval '10 minutes')
    RETURNING proposal_id
$$;
