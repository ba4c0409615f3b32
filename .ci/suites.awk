# Usage: awk -f .ci/suites.awk .ci/suites -
#
# Reads lines that end with a path, after a tab if there is more on the line. Prints each
# line once for every suite that the path belongs to, after that suite's name and a tab.

NR == FNR {
  if (/^#/) next
  first = 1
  if (/^[^ ]/) {
    suite = $1
    first = 3
    if (suite != "*") every = every " " suite
  }
  for (i = first; i <= NF; i++) owners[$i] = owners[$i] " " suite
  next
}

{
  path = $0
  sub(/.*\t/, "", path)
  while (!(path in owners) && path != ".") {
    if (!sub(/\/[^\/]*$/, "", path)) path = "."
  }
  count = split(owners[path] == " *" ? every : owners[path], names, " ")
  for (i = 1; i <= count; i++) print names[i] "\t" $0
}
