-- For each value that several hubs report: who shared it first, and how many seconds before the next hub.
-- Each time is from the hub's own clock, as its log has it.
WITH reports AS (
  SELECT
    observable, hub, min(shared_at) AS shared_at,
    max_by(tlp, CASE tlp WHEN 'TLP:CLEAR' THEN 0 WHEN 'TLP:GREEN' THEN 1 WHEN 'TLP:AMBER' THEN 2 ELSE 3 END) AS tlp
  FROM observables
  WHERE observable IS NOT NULL AND hub IS NOT NULL AND marking NOT LIKE '%"exercise:cresset"%'
  GROUP BY observable, hub
), ranked AS (
  SELECT *, row_number() OVER (PARTITION BY observable ORDER BY shared_at, hub) AS place
  FROM reports
)
SELECT
  observable,
  min_by(hub, place) AS first_hub,
  min(shared_at) AS shared_at,
  date_diff('second', min(shared_at), min(CASE WHEN place = 2 THEN shared_at END)) AS lead_s,
  max_by(tlp, CASE tlp WHEN 'TLP:CLEAR' THEN 0 WHEN 'TLP:GREEN' THEN 1 WHEN 'TLP:AMBER' THEN 2 ELSE 3 END) AS tlp
FROM ranked
GROUP BY observable
HAVING count(*) > 1
ORDER BY observable;
