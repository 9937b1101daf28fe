# shellcheck shell=bash
# Reads the manual, for suites that run its commands as printed.

manual_dir=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../docs")

# block PAGE HEADING NUMBER [LANGUAGE]: prints one of a section's code blocks. PAGE is a file name
# without its folder, or a pattern for several.
block() {
    # shellcheck disable=SC2086 # Expands the pattern.
    awk -v heading="$2" -v wanted="$3" -v fence="\`\`\`${4:-sh}" '
        /^##+ / || FNR == 1 { in_section = substr($0, index($0, " ") + 1) == heading }
        in_section && $1 == fence { in_block = ++count == wanted; next }
        $1 == "```" { in_block = 0 }
        in_block { print; found = 1 }
        END { if (!found) print "echo missing block >&2; false" }' "$manual_dir"/*/$1
}
