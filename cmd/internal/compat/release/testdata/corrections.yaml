# Messages that the last release's tests expect, and that are now worded differently. An entry can
# change nothing else: no command, input file, exit code or JSON field.
#
#   - change: words from one row of docs/operations/changes.md
#     file: the test's path in the release
#     old: text that occurs once in that file
#     new: its replacement
corrections:
