ALTER TABLE orders ADD COLUMN currency TEXT NOT NULL DEFAULT 'EUR';
UPDATE orders SET currency = 'USD' WHERE country = 'US';
