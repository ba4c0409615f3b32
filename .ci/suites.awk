# Usage: awk -f .ci/suites.awk .ci/suites -
#
# Reads one path on each line, and prints it after the name of its suite and a tab.

NR == FNR {
  if (/^#/) next
  first = 1
  if (/^[^ ]/) {
    suite = $1
    first = 3
  }
  for (i = first; i <= NF; i++) owner[$i] = suite
  next
}

{
  path = $0
  while (!(path in owner) && path != ".") {
    if (!sub(/\/[^\/]*$/, "", path)) path = "."
  }
  print owner[path] "\t" $0
}
