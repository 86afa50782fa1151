-- The table that Debezium copies, with the rows of its snapshot.
CREATE TABLE customers (
    id integer PRIMARY KEY,
    name text NOT NULL,
    email text,
    is_internal boolean NOT NULL,
    visits integer,
    balance numeric(12, 2),
    rate numeric,
    born date,
    opens time,
    seen timestamp,
    seen_ms timestamp(3),
    paid timestamptz,
    notes text
);

-- Inserts or replaces a row with random values. The dates lie on both sides of 1970.
CREATE PROCEDURE write_customer(key integer) LANGUAGE sql AS $$
    INSERT INTO customers (id, name, email, is_internal, visits, balance, rate, born, opens, seen, seen_ms, paid)
    VALUES (key, 'Zoë "' || key || ''' ' || random(), 'secret-' || key || '@example.com', random() < 0.2, random() * 1000,
            (random() - 0.5) * 1e9, round((random() - 0.5)::numeric, (random() * 6)::integer), date '1930-01-01' + (random() * 40000)::integer,
            time '00:00' + random() * interval '24 hours', timestamp '1930-01-01' + random() * interval '40000 days',
            timestamp '1930-01-01' + random() * interval '40000 days', timestamptz '1930-01-01 00:00+05:30' + random() * interval '40000 days')
    ON CONFLICT (id) DO UPDATE SET
        (name, is_internal, visits, balance, rate, born, opens, seen, seen_ms, paid) =
        (excluded.name, excluded.is_internal, excluded.visits, excluded.balance, excluded.rate, excluded.born, excluded.opens, excluded.seen,
         excluded.seen_ms, excluded.paid)
$$;

DO $$ BEGIN FOR key IN 1..500 LOOP CALL write_customer(key); END LOOP; END $$;

-- The workload leaves negative ids alone, so these edge cases reach the comparison.
INSERT INTO customers VALUES
    (-1, '', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
    (-2, 'null', 'secret@example.com', false, 0, 0, 0, '1970-01-01', '00:00', '1970-01-01 00:00:00.000001', '1970-01-02', '1969-12-31 23:59:59.999999+00'),
    (-3, 'last', NULL, false, 2147483647, -9999999999.99, 123456789.000001, '9999-12-31', '23:59:59.999999', '9999-12-31', '9999-12-31', '9999-12-31 00:00+00');

-- PostgreSQL stores this value apart from its row, and leaves it out of the change when the check updates another column.
INSERT INTO customers (id, name, is_internal, notes) SELECT -6, 'large', false, string_agg(md5(n::text), '') FROM generate_series(1, 1000) n;
