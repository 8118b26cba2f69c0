-- Values that several hubs report, each with the strictest TLP of its reports.
SELECT
  observable,
  count(DISTINCT hub) AS hubs,
  count(DISTINCT object_uuid) AS objects,
  max_by(tlp, CASE tlp WHEN 'TLP:CLEAR' THEN 0 WHEN 'TLP:GREEN' THEN 1 WHEN 'TLP:AMBER' THEN 2 ELSE 3 END) AS tlp
FROM observables
WHERE observable IS NOT NULL AND marking NOT LIKE '%"exercise:cresset"%'
GROUP BY observable
HAVING count(DISTINCT hub) > 1
ORDER BY hubs DESC, objects DESC, observable;
