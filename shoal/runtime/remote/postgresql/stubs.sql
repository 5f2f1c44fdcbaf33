-- Adds functions that stand in for `enqueue` and `guard` at level 1, and say how to upgrade.
-- The upgrade drops them if its role may. Otherwise PostgreSQL prefers the real functions, whose
-- arguments are not polymorphic, and only cached plans still call these.

DO $stubs$
DECLARE
    stub text := $$
        CREATE FUNCTION "shoal".%s LANGUAGE plpgsql AS $body$
        BEGIN
            IF to_regclass('"shoal".guards') IS NULL THEN
                RAISE undefined_function USING
                    MESSAGE = 'the schema "shoal" is too old for `enqueue` and `guard`. {advice}';
            END IF;
            %s;
        END $body$
    $$;
    kind text;
BEGIN
    IF NOT has_schema_privilege('"shoal"'::regnamespace, 'CREATE') OR EXISTS (
        SELECT FROM pg_proc
        WHERE pronamespace = '"shoal"'::regnamespace AND proname IN ('enqueue', 'guard')
    ) THEN
        RETURN;
    END IF;
    FOREACH kind IN ARRAY '{bytea, text}'::text[] LOOP
        EXECUTE format(stub,
            'enqueue(queue anycompatible, value ' || kind || ', delay float8 = 0, '
                'deduplication_key text = NULL, deduplication_window float8 = 300) RETURNS text',
            'RETURN "shoal".enqueue(queue::text, value, delay, $4, $5)');
    END LOOP;
    EXECUTE format(stub,
        'guard(name anycompatible, fencing bigint) RETURNS void',
        'PERFORM "shoal".guard(name::text, fencing)');
END $stubs$;
