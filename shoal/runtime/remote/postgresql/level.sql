-- The schema's level, which grows with each compatible change. It is read from the catalog, because
-- a schema-only dump has no rows, and a logical subscriber has another database's.
-- Shoal 0.4 creates level 1, and 0.5 creates level 3.
SELECT max(CASE relname WHEN 'guard_passes' THEN 4 WHEN 'ticket_cache' THEN 3 ELSE 1 END)
FROM pg_class
WHERE relnamespace = '"shoal"'::regnamespace AND relname IN ('head', 'ticket_cache', 'guard_passes')
