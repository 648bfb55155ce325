CREATE TABLE orders (
    value bigint PRIMARY KEY
);
