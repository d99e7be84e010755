#!/bin/sh
# The CGI script of tools_api: connects to port 443 of the host in the query.
printf 'Content-Type: text/plain\r\n\r\n'
if nc -w 3 "$QUERY_STRING" 443 </dev/null 2>&1; then echo reached; else echo failed; fi
