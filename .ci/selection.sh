# Sourced by .ci/run. Selects the suites of .ci/suites, and records those that pass.
#
# A suite's record is a file with the hash of its content, or an empty file if it did not pass.
# The file's modification time is when the suite passed. Every checkout of this user shares the
# records. A suite without a record is compared with the commit in .ci/last-green instead.

records=$cache/passed
suites=()
declare -A target content green_content reason # by suite; a suite without a reason is left out

# owners prints a suite before each line, which ends with a path. Its arguments are passed to awk.
owners() { awk "$@" -f .ci/suites.awk .ci/suites -; }

# working_tree prints the mode, hash and name of every file that git does not ignore,
# committed or not. It changes neither the index nor the repository.
working_tree() {
  local index=$1/index
  git ls-files -z --cached --others --exclude-standard |
    GIT_INDEX_FILE=$index git update-index -z --add --remove --replace --info-only --stdin &&
    GIT_INDEX_FILE=$index git -c core.quotePath=false ls-files --stage
}

# committed_tree SCRATCH COMMIT prints the same for a commit.
committed_tree() {
  local index=$1/committed-index
  GIT_INDEX_FILE=$index git read-tree "$2" &&
    GIT_INDEX_FILE=$index git -c core.quotePath=false ls-files --stage
}

# commands MAKEFILE TARGET... prints what the targets would run, or the error of make. The result
# is the same in every checkout and environment.
commands() {
  env -i PATH="$PATH" make --dry-run --always-make -f - -o tools MAKE=: CURDIR=. PKGS=PKGS "${@:2}" <"$1" 2>&1
  grep -E '^(export|SHELL|\.SHELLFLAGS)|: export ' "$1"
  return 0
}

# hash_suites ARRAY SCRATCH TREE MAKEFILE stores the hash of each suite's commands and files in ARRAY.
hash_suites() {
  local -n hashes=$1
  local name common list i
  common=$("${GO:-go}" version && commands "$4" list-race race-quick test-long) || return
  for name in "${suites[@]}"; do
    {
      echo "$common"
      [ "${target[$name]}" = - ] || commands "$4" "${target[$name]}"
    } >"$2/$name" || return
  done
  owners -v with_inputs=1 <<<"$3" | awk -v dir="$2" '{ print >>(dir "/" $1) }' || return
  list=($(git hash-object --no-filters "${suites[@]/#/$2/}")) || return
  for i in "${!suites[@]}"; do hashes[${suites[i]}]=${list[i]}; done
}

read_suites() {
  local name make_target scratch tree
  while read -r name make_target _; do
    suites+=("$name")
    target[$name]=$make_target
  done < <(grep '^[a-z]' .ci/suites)
  scratch=$(mktemp -d) || return
  tree=$(working_tree "$scratch") || return
  hash_suites content "$scratch" "$tree" Makefile || return

  # Only a hash is valid, because a name such as HEAD moves without a test.
  green=$(grep -soE '^[0-9a-f]{40}' .ci/last-green)
  if [ -n "$green" ] && git show "$green:Makefile" >"$scratch/Makefile" 2>/dev/null; then
    tree=$(committed_tree "$scratch" "$green") || return
    hash_suites green_content "$scratch" "$tree" "$scratch/Makefile" || return
  else
    green=
  fi
  rm -r "$scratch"
}

# why_required SUITE prints why the suite is not known to pass with its present content, if so.
why_required() {
  if [ -s "$records/$1" ]; then
    [ "$(<"$records/$1")" = "${content[$1]}" ] || echo changed
  elif [ -f "$records/$1" ]; then
    echo 'never ran, or did not pass the last time'
  elif [ -z "$green" ]; then
    echo 'never ran, and .ci/last-green names no commit of this clone'
  elif [ "${green_content[$1]}" != "${content[$1]}" ]; then
    echo "changed since commit ${green:0:8}"
  fi
}

# select_suites ALL sets the reason of each suite that must run.
select_suites() {
  local name oldest=
  for name in "${suites[@]}"; do
    if [ "$name" = releases ]; then
      reason[$name]='always runs'
    elif [ -n "$1" ]; then
      reason[$name]='--all'
    else
      reason[$name]=$(why_required "$name")
    fi
    if is_selected "$name" || [ "$name" = upgrades ]; then continue; fi
    if [[ -z $oldest || $records/$name -ot $records/$oldest ]]; then oldest=$name; fi
  done
  # A machine's first run has enough to compile without a turn.
  if [[ -n $oldest && -d $records ]]; then reason[$oldest]='waited longest'; fi
}

is_selected() { [ -n "${reason[$1]:-}" ]; }
forget_pass() { mkdir -p "$records" && : >"$records/$1"; }
record_pass() { echo "${content[$1]}" >"$records/$1"; }

print_selection() {
  local name
  for name in "${suites[@]}"; do
    if is_selected "$name"; then printf 'selected  %-11s %s\n' "$name" "${reason[$name]}"; fi
  done
  print_left_out
}

print_left_out() {
  local name when
  for name in "${suites[@]}"; do
    if is_selected "$name"; then continue; fi
    when="in commit ${green:0:8}"
    [ ! -f "$records/$name" ] || when="on $(date -r "$records/$name" '+%F %R')"
    printf 'left out  %-11s unchanged since it passed %s\n' "$name" "$when"
  done
}

# advise_last_green COMMIT prints how to spare new machines the suites that have passed since.
advise_last_green() {
  local name
  for name in "${suites[@]}"; do
    if [[ $name != releases && ${green_content[$name]:-} != "${content[$name]}" ]]; then
      echo "To let new machines start from this result, commit: echo $1 >.ci/last-green"
      return
    fi
  done
}
