"""
Hardening of SECURITY DEFINER functions, which run as the tables' owner.

PostgreSQL resolves the caller's temporary tables first unless a function's search path names `pg_temp` last,
and a trigger on such a table runs as the role that writes to it. Migrations are immutable, so the search path
is fixed here each time rights are granted. That also covers functions of later migrations.
"""

from typing import Final

_OF_THE_OWNER: Final = """
    SELECT oid FROM pg_proc WHERE prosecdef AND pronamespace = 'public'::regnamespace
      AND proowner = (SELECT relowner FROM pg_class WHERE oid = 'public.postings'::regclass)
"""

LOOK_AT_TEMPORARY_TABLES_LAST: Final = f"""
DO $definers$ DECLARE one regprocedure; BEGIN
    FOR one IN {_OF_THE_OWNER} AND NOT EXISTS (
        SELECT FROM unnest(proconfig) AS given WHERE given ~ '^search_path=.*, pg_temp$')
    LOOP
        EXECUTE format('ALTER FUNCTION %s SET search_path = pg_catalog, public, pg_temp', one);
    END LOOP;
END $definers$
"""

# PostgreSQL grants EXECUTE on a new function to PUBLIC by default.
TAKE_FROM_EVERYBODY: Final = f"""
DO $definers$ DECLARE one regprocedure; BEGIN
    FOR one IN {_OF_THE_OWNER} AND has_function_privilege('public', oid, 'EXECUTE')
    LOOP
        EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', one);
    END LOOP;
END $definers$
"""
