"""SQL that makes a server use up transaction ids, as an older one has."""

# Far more than setting up the young server takes.
AGE = 20_000

GROW_OLD = f"""
    DO $$ BEGIN
        FOR i IN 1..{AGE} LOOP
            PERFORM pg_current_xact_id();
            COMMIT;
        END LOOP;
    END $$
"""
