-- The application stores its variant with each order.
SELECT variant, count(total), avg(total)::float8, coalesce(var_samp(total), 0)::float8
FROM orders
WHERE variant IN (%(canary)s, %(stable)s)
  AND created_at >= to_timestamp(%(since)s) AND created_at < to_timestamp(%(until)s)
GROUP BY variant
