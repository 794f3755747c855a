-- The database before the release.
CREATE TABLE migrations (version TEXT PRIMARY KEY, run TEXT NOT NULL);
CREATE TABLE orders (id INTEGER PRIMARY KEY, country TEXT NOT NULL, cents INTEGER NOT NULL);
INSERT INTO orders VALUES (1, 'DE', 1250), (2, 'US', 990);
