#!/usr/bin/env bash
# Builds the manual as a site with search, and checks each of its links to other pages and their headings.
# mdbook and lychee come from PATH, or else from conda-forge. Diagrams need npm.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

book=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/manual
for tool in 'mdbook>=0.5' lychee; do
    program=${tool%%>*}
    command -v "$program" >/dev/null || PATH=$PATH:$(scripts/conda.sh "$program" "$program" "$tool") || {
        echo "docs: to install it by hand: cargo install $program --locked" >&2
        exit 1
    }
done
scripts/npm.sh mermaid mermaid 13.0.0

rm -rf "$book"
mkdir -p "$book"
cp docs/site/{book.toml,site.css,diagrams.js} "$book"
python3 docs/site/collect.py . "$book/src"
cp "$HOME/.cache/quorus/mermaid/node_modules/mermaid/dist/mermaid.min.js" "$book/src"
MDBOOK_LOG=warn mdbook build "$book"
lychee --offline --include-fragments --no-progress --root-dir "$book/book" --exclude-path 404.html "$book/book/**/*.html"
echo "docs: open $book/book/index.html"
