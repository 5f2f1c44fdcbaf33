-- The schema's level, which grows with each compatible change. It is read from the catalog, because
-- a schema-only dump has no rows, and a logical subscriber has another database's.
SELECT CASE
    WHEN EXISTS (
        SELECT FROM pg_class
        WHERE relnamespace = '"shoal"'::regnamespace AND relname = 'ticket_cache'
    ) THEN 3
    WHEN EXISTS (
        SELECT FROM pg_attribute WHERE attrelid = '"shoal".head'::regclass AND attname = 'level'
    ) THEN 2
    ELSE 1
END
