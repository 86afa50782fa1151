-- One transaction of pgbench: an insert or an update, a deletion, or a change of the primary key.
\set id random(1, 1000)
\set other random(1, 1000)
\set kind random(1, 10)
\if :kind <= 6
CALL write_customer(:id);
\elif :kind = 7
UPDATE customers SET balance = NULL, paid = NULL WHERE id = :id;
\elif :kind = 8
UPDATE customers SET id = :other WHERE id = :id AND NOT EXISTS (SELECT FROM customers WHERE id = :other);
\else
DELETE FROM customers WHERE id = :id;
\endif
