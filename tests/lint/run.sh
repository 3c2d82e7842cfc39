#!/bin/bash
# Runs the linters: cppcheck on C, shellcheck on shell, ruff on Python, eslint on JavaScript, and the type
# checkers mypy and tsc on what is not a test. Prints each finding with its file and line, and ends with 1
# when there is any.
#
# usage: tests/lint/run.sh [FILE ...]   (default: every file that older_files.txt does not name)
#        tests/lint/run.sh --self-test  (each linter has to find a fault planted for it)
#
# cppcheck was preferred to clang-tidy: on a file with 17 planted faults both find 11, on our sources
# it takes a hundredth of the time, and it knows that CLEANUP() frees a variable, which clang's
# analyser reports as a leak. A finding that is wrong is silenced in its line:
#   // cppcheck-suppress ID    # shellcheck disable=SCnnnn    # noqa: RULE    # type: ignore[RULE]
set -uo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
. "$top/tests/build.sh"
cd "$top" || exit 2
modules=$top/build/lint
older=tests/lint/older_files.txt

# language_of FILE : c, shell, python, javascript or nothing
language_of() {
    local first=
    case "${1##*/}" in
    *.[ch]) echo c ;;
    *.sh) echo shell ;;
    *.py) echo python ;;
    *.js | *.mjs) echo javascript ;;
    *.*) ;;
    *)
        IFS= read -r first 2>/dev/null <"$1"
        case "$first" in
        '#!'*python*) echo python ;;
        '#!'*sh | '#!'*'sh '*) echo shell ;;
        esac
        ;;
    esac
}

# new_files : what is neither generated nor named in the list of older files
new_files() {
    find . \( -path './build*' -o -path ./.git -o -path ./autom4te.cache -o -path './configure*' \) -prune \
        -o -type f -print | sed 's,^\./,,' | LC_ALL=C sort | grep -vxFf "$older"
}

install_modules() {
    command -v npm >/dev/null 2>&1 || install_packages npm || return 1
    tests/needs.sh node lint >&2
}

# The stand-in for Criterion tells cppcheck what Test() is. Headers are read as part of what includes
# them, so what older ones say is silenced. Variables without a value are left to clang's warnings:
# cppcheck also reports arrays that a loop fills.
lint_c() {
    local silent status
    silent=$(mktemp) || return 1
    grep '\.[ch]$' "$older" | grep -vxF "$(printf '%s\n' "$@")" | sed 's/^/*:/' >"$silent"
    cppcheck --quiet -j "$(nproc)" --language=c --std=c11 --enable=warning,performance,portability \
        --suppress=uninitvar --suppress=uninitStructMember --inline-suppr \
        --include=tests/lint/jansson_loops.h -UCONCLAVE_SIM_BUGS \
        --suppressions-list="$silent" --template='{file}:{line}: {message} [{id}]' \
        --template-location='    {file}:{line}: {info}' --error-exitcode=1 -I. -Itests/tsan "$@" 2>&1
    status=$?
    rm -f "$silent"
    return $status
}

lint_shell() { # SC1091: files that are sourced by a path made at run time
    shellcheck --format=gcc --shell=bash --exclude=SC1090,SC1091 "$@"
}

lint_python() {
    install_modules && NODE_PATH=$modules/node_modules node tests/lint/ruff.js "$@"
}

check_types() { # what is imported is not checked for its own sake
    mypy --no-error-summary --cache-dir="$top/build/mypy" --strict --ignore-missing-imports \
        --follow-imports=silent --scripts-are-modules --no-namespace-packages --config-file tests/lint/mypy.ini "$@"
}

lint_javascript() {
    install_modules && NODE_PATH=$modules/node_modules "$modules/node_modules/.bin/eslint" \
        --config tests/lint/eslint.config.js --max-warnings 0 "$@"
}

check_jsdoc_types() {
    install_modules && "$modules/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck \
        --target es2023 --module es2022 --moduleResolution bundler --lib es2023,dom,dom.iterable "$@"
}

lint() { # FILE...
    local file c=() shell=() python=() typed=() javascript=() jsdoc=() failed=0
    for file in "$@"; do
        case "$(language_of "$file")" in
        c) c+=("$file") ;;
        shell) shell+=("$file") ;;
        python)
            python+=("$file")
            [[ $file == tests/* ]] || typed+=("$file")
            ;;
        javascript)
            javascript+=("$file")
            [[ $file == tests/* ]] || jsdoc+=("$file")
            ;;
        esac
    done
    [ ${#c[@]} -eq 0 ] || lint_c "${c[@]}" || failed=1
    [ ${#shell[@]} -eq 0 ] || lint_shell "${shell[@]}" || failed=1
    [ ${#python[@]} -eq 0 ] || lint_python "${python[@]}" || failed=1
    [ ${#typed[@]} -eq 0 ] || check_types "${typed[@]}" || failed=1
    [ ${#javascript[@]} -eq 0 ] || lint_javascript "${javascript[@]}" || failed=1
    [ ${#jsdoc[@]} -eq 0 ] || check_jsdoc_types "${jsdoc[@]}" || failed=1
    echo "linted: ${#c[@]} C, ${#shell[@]} shell, ${#python[@]} Python, ${#javascript[@]} JavaScript;" \
        "$((${#typed[@]} + ${#jsdoc[@]})) for types"
    return $failed
}

self_test() {
    local dir failed=0 name found
    dir=$(mktemp -d -p build) || return 1 # eslint ignores files outside the tree
    printf 'int f(int a);\nint f(int a)\n{\n    int x[2] = {a, a};\n    return x[2];\n}\n' >"$dir/bounds.c"
    # shellcheck disable=SC2016
    printf '#!/bin/bash\nrm $1\n' >"$dir/quotes.sh"
    printf 'def f(a):\n    return b\n' >"$dir/undefined.py"
    printf 'def f(a: int) -> str:\n    return a\n' >"$dir/returns.py"
    printf '/** @returns {string} */\nexport const f = () => missing;\n' >"$dir/undefined.js"
    printf '/** @returns {string} */\nexport const f = () => 1;\n' >"$dir/returns.js"
    for name in "bounds.c arrayIndexOutOfBounds" "quotes.sh SC2086" "undefined.py F821" \
        "returns.py return-value" "undefined.js no-undef" "returns.js TS2322"; do
        found=$(lint "$dir/${name% *}" 2>&1)
        [[ $? -ne 0 && $found == *"${name#* }"* ]] && continue
        printf 'no %s was found in %s:\n%s\n' "${name#* }" "${name% *}" "$found"
        failed=1
    done
    rm -rf "$dir"
    return $failed
}

mkdir -p build
install_packages lint || exit 2
case "${1:-}" in
--self-test) self_test ;;
'')
    # cppcheck reads a header with the source of the same name.
    mapfile -t files < <(new_files | grep -vxFf <(new_files | sed -n 's/\.c$/.h/p'))
    lint "${files[@]}"
    ;;
*)
    for file in "$@"; do
        [ -f "$file" ] || { echo "$file is not a file" >&2 && exit 2; }
    done
    lint "$@"
    ;;
esac
