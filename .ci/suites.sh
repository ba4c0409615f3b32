# Sourced by .ci/run. Reads the table in .ci/suites, and finds the tests of each suite.

module=$(sed -n 's/^module //p' go.mod)

suite_names() { awk '/^[a-z]/ { print $1 }' .ci/suites; }

# targets_of SUITE... prints the make targets of those suites that have one.
targets_of() { awk -v names=" $* " '/^[a-z]/ && $2 != "-" && index(names, " " $1 " ") { print $2 }' .ci/suites; }

# list_test_files LIST prints the test files of the packages that the make target LIST prints, in
# that order, each after its suite and a tab.
list_test_files() {
  local packages package file
  packages=$(make -s --no-print-directory "$1") || return
  for package in $packages; do
    for file in ".${package#"$module"}"/*_test.go; do
      if [ -f "$file" ]; then echo "${file#./}"; fi
    done
  done | awk -f .ci/suites.awk .ci/suites -
}

# packages_of SUITE... reads that list, and prints the packages with a test file in the suites.
packages_of() {
  awk -v names=" $* " -v module="$module" 'index(names, " " $1 " ") {
    package = module "/" $2
    sub(/\/[^\/]*$/, "", package)
    if (!seen[package]++) print package
  }'
}

# tests_outside SUITE... reads that list, and prints the directory and the name of each test that
# belongs to another suite. That is the format of TEST_SKIP in .ci/test-exec.
tests_outside() {
  awk -v names=" $* " -v root="$(pwd -P)" '!index(names, " " $1 " ") {
    dir = root "/" $2
    sub(/\/[^\/]*$/, "", dir)
    while ((getline line <$2) > 0) {
      if (match(line, /^func (Test|Fuzz|Example)[A-Za-z0-9_]*/)) print dir, substr(line, 6, RLENGTH - 5)
    }
    close($2)
  }'
}
