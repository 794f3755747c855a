#!/bin/sh
# The service that is updated: a catalog of prices, as a CGI script for the httpd of BusyBox.
#
# $VERSION stands in for the tag of an image:
#   1            stores "tea,4.35"
#   2            stores "tea,435,EUR", and converts the rows of version 1 when it imports them
#   2-truncates  loses a cent of some prices in that conversion
#   2-leaks      fails from the 11th request to a pod on
set -eu
rows=/data/rows.csv

prices() {
    awk -F , 'NF == 2 { print $1, $2 } NF == 3 { printf "%s %d.%02d\n", $1, $2 / 100, $2 % 100 }' "$rows"
}

convert() {
    case $VERSION in
    1) cat ;;
    2-truncates) awk -F , 'NF == 2 { $0 = sprintf("%s,%d,EUR", $1, $2 * 100) } 1' ;;
    *) awk -F , 'NF == 2 { $0 = sprintf("%s,%.0f,EUR", $1, $2 * 100) } 1' ;;
    esac
}

answer() { # answer STATUS TEXT
    printf 'Status: %s\r\nContent-Type: text/plain\r\n\r\n%s\n' "$1" "$2"
    exit
}

case "$REQUEST_METHOD ${PATH_INFO:-}" in
"GET /health") answer "200 OK" ok ;;
"GET /prices") answer "200 OK" "$(prices)" ;;
"GET /prices/"*)
    if [ "$VERSION" = 2-leaks ]; then
        echo >>/tmp/connections
        [ "$(wc -l </tmp/connections)" -le 10 ] || answer "500 Internal Server Error" "no connection is left"
    fi
    price=$(prices | awk -v name="${PATH_INFO#/prices/}" '$1 == name { print $2 }')
    [ -n "$price" ] || answer "404 Not Found" "no such product"
    answer "200 OK" "$price from $SET"
    ;;
"GET /rows") answer "200 OK" "$(cat "$rows")" ;;
"POST /rows")
    head -c "$CONTENT_LENGTH" | convert >"$rows.$$"
    mv "$rows.$$" "$rows"
    answer "200 OK" "$(wc -l <"$rows")"
    ;;
*) answer "404 Not Found" "no such path" ;;
esac
