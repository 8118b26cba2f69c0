-- For each hub: the seconds from when a value was first seen until the hub shared it. Values that state no such time do not count.
WITH delays AS (
  SELECT DISTINCT hub, object_uuid, attribute_uuid, date_diff('second', first_seen, shared_at) AS delay_s
  FROM observables
  WHERE hub IS NOT NULL AND first_seen <= shared_at AND marking NOT LIKE '%"exercise:cresset"%'
), ranked AS (
  SELECT hub, delay_s, row_number() OVER (PARTITION BY hub ORDER BY delay_s) AS place, count(*) OVER (PARTITION BY hub) AS total
  FROM delays
)
SELECT
  hub,
  count(*) AS reports,
  min(CASE WHEN 2 * place >= total THEN delay_s END) AS median_s,
  min(CASE WHEN 10 * place >= 9 * total THEN delay_s END) AS p90_s
FROM ranked
GROUP BY hub
ORDER BY hub;
