# Messages that the last release's tests expect, and that are now worded differently. An entry can
# change nothing else: no command, input file, exit code or JSON field.
#
#   - change: words from one row of docs/operations/changes.md
#     file: the test's path in the release
#     old: text that occurs once in that file
#     new: its replacement
corrections:
  - change: other watches fit the window's height
    file: cmd/dona/internal/cli/testdata/script/terminal.txt
    old: '\x1b\[8A\x1b\[J\x1b\[1mshop: v2 is live'
    new: '\x1b\[8A\x1b\[C\x1b\[J\r\x1b\[2K\x1b\[1mshop: v2 is live'
  - change: other watches fit the window's height
    file: cmd/dona/internal/cli/testdata/script/terminal.txt
    old: '\x1b\[1A\x1b\[Jwrote b.db'
    new: '\x1b\[1A\x1b\[C\x1b\[J\r\x1b\[2Kwrote b.db'
