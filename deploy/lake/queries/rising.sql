-- Values that several objects report for the last seven days, and more than for the seven days before.
-- A report counts for the time when the value was seen, or else when it was shared.
WITH reports AS (
  SELECT
    observable, object_uuid, tlp,
    date_diff('second', coalesce(last_seen, first_seen, shared_at), CAST(current_timestamp AT TIME ZONE 'UTC' AS timestamp)) AS age_s
  FROM observables
  WHERE observable IS NOT NULL AND marking NOT LIKE '%"exercise:cresset"%'
), weeks AS (
  SELECT
    observable,
    count(DISTINCT CASE WHEN age_s < 7 * 86400 THEN object_uuid END) AS this_week,
    count(DISTINCT CASE WHEN age_s >= 7 * 86400 THEN object_uuid END) AS last_week,
    max_by(tlp, CASE tlp WHEN 'TLP:CLEAR' THEN 0 WHEN 'TLP:GREEN' THEN 1 WHEN 'TLP:AMBER' THEN 2 ELSE 3 END) AS tlp
  FROM reports
  WHERE age_s < 14 * 86400
  GROUP BY observable
)
SELECT observable, this_week, last_week, tlp
FROM weeks
WHERE this_week > 1 AND this_week > last_week
ORDER BY this_week - last_week DESC, observable;
