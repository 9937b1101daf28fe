# shellcheck shell=bash
# The step runner behind .ci/run and .ci/jobs/. A script sources it, declares its steps, and calls `run_steps "$@"`.
# A failed step does not stop the others, so that one run reports every failure. .ci/self-test tests it.

# Resolved now, before the script changes directory: each step runs in a new instance of it.
runner_script=$(realpath "$0")
log_dir=target/ci
step_names=()
declare -A step_timeout step_command step_in_background step_runs_tests step_follows_barrier
barrier_pending=

# step [--background] [--tests] NAME TIMEOUT COMMAND...
#
# Declares a step. COMMAND is a program or a function, and TIMEOUT is in the syntax of timeout(1), such as 10m.
# --background: later steps start without waiting for this one, up to the next `barrier`.
# --tests: the step fails unless its output reports at least one passed Rust test.
step() {
    local background='' tests=''
    while [[ $1 == --* ]]; do
        case $1 in
            --background) background=1 ;;
            --tests) tests=1 ;;
            *) die "step: unknown option $1" ;;
        esac
        shift
    done
    local name=$1
    [ $# -ge 3 ] || die "step $name: expected a timeout and a command"
    [ -z "${step_command[$name]:-}" ] || die "step $name is declared twice"
    step_names+=("$name")
    step_timeout[$name]=$2
    step_command[$name]=$(printf '%q ' "${@:3}")
    step_in_background[$name]=$background
    step_runs_tests[$name]=$tests
    step_follows_barrier[$name]=$barrier_pending
    barrier_pending=
}

# The steps after a barrier start once all background steps before it have finished.
barrier() {
    barrier_pending=1
}

die() {
    echo "$*" >&2
    exit 2
}

# Kills every process in a session, and their descendants that have started sessions of their own.
kill_session() {
    local pids
    while
        mapfile -t pids < <(ps -e -o pid=,ppid=,sid=,stat= | awk -v session="$1" '
            $4 !~ /^Z/ { parent[$1] = $2; if ($3 == session) member[$1] }
            END {
                for (pid in parent)
                    for (ancestor = pid; ancestor in parent; ancestor = parent[ancestor])
                        if (ancestor in member) { print pid; break }
            }')
        [ "${#pids[@]}" -gt 0 ]
    do
        # A process may have exited since it was listed.
        kill -KILL "${pids[@]}" 2>/dev/null || true
        sleep 0.1
    done
}

# Runs one step, copies its output to stdout, and writes the outcome to NAME.result.
supervise() {
    local name=$1 log=$log_dir/$1.log started=$SECONDS status=0 result=ok pid
    : >"$log"
    # A new shell, because bash ignores `set -e` in a function whose status is tested. Background jobs inherit SIGINT
    # and SIGQUIT as ignored, which would break tests that send them.
    env --default-signal=INT,QUIT setsid bash "$runner_script" --exec "$name" </dev/null >>"$log" 2>&1 &
    pid=$!
    echo "$pid" >"$log_dir/$name.pid"

    # tail exits when the step does.
    timeout --foreground "${step_timeout[$name]}" tail --pid="$pid" -s 0.1 -n +1 -f "$log" || status=$?
    if [ "$status" -eq 124 ]; then
        result="FAILED: timed out after ${step_timeout[$name]}"
    elif [ "$status" -ne 0 ]; then
        result="FAILED: interrupted"
    else
        wait "$pid" || result="FAILED: exit status $?"
    fi
    kill_session "$pid" 2>/dev/null
    rm "$log_dir/$name.pid"

    if [[ $result == ok && -n ${step_runs_tests[$name]} ]] && ! grep -aqE '^test result: ok\. [1-9]|^ +Summary .* run: [1-9]' "$log"; then
        result="FAILED: no test ran"
    fi
    # A step that was killed may leave no CPU time, or a message from bash in its place.
    local times="$((SECONDS - started)) s"
    if [[ -s $log_dir/$name.cpu && $(<"$log_dir/$name.cpu") =~ ^([0-9]+)\ ([0-9]+)$ ]]; then
        times+=", CPU $((BASH_REMATCH[1] + BASH_REMATCH[2])) s"
    fi
    echo "$result ($times)" >"$log_dir/$name.result"
}

# Prints the outcome of a step. A step that left no result never counts as passed.
result_of() {
    if [ -s "$log_dir/$1.result" ]; then
        cat "$log_dir/$1.result"
    elif [ -e "$log_dir/$1.log" ]; then
        echo "FAILED: canceled"
    else
        echo "NOT RUN"
    fi
}

# Waits for a step's supervisor, and prints the outcome.
collect() {
    local name=$1
    wait "${supervisors[$name]}" || true
    unset "supervisors[$name]"
    if [ -n "${step_in_background[$name]}" ]; then
        echo "=== $name: output"
        cat "$log_dir/$name.log"
    fi
    echo "=== $name: $(result_of "$name")"
}

collect_all() {
    local name
    for name in "${!supervisors[@]}"; do
        collect "$name"
    done
}

cpu_model() {
    LC_ALL=C lscpu | sed -n 's/^Model name: *//p' | head -n 1
}

# Prints the start of the first panics in a step's log. Server logs bury them, and a CI service may show only the end.
print_panics() {
    grep -a --max-count=5 --after-context=3 "^ *thread .* panicked at " "$log_dir/$1.log" | cut -c1-400 || true
}

# Prints the tests that failed or needed a retry, from the output of libtest and the closing list of nextest.
print_failed_tests() {
    sed -nE -e 's/^test (.*) \.\.\. FAILED$/FAIL \1/p' \
        -e '/^ +Summary \[/,$ s/^ *([A-Z][A-Z0-9/+ ]*) \[[^]]*\] (\([^)]*\) )?/\1 /p' "$log_dir/$1.log"
}

# Prints the seconds that each test of nextest took, with its step, slowest first.
print_durations() {
    local name
    for name in "${selected_steps[@]}"; do
        [ -e "$log_dir/$name.log" ] || continue
        sed -nE -e '/^ +Summary \[/q' -e "s/^ *[A-Z][A-Z0-9+ ]* \[ *([0-9.]+)s\] (\([^)]*\) )?/\1 $name /p" "$log_dir/$name.log"
    done | sort -rn
}

# The EXIT trap: cancels running steps, records the summary, and exits with 0 only if every selected step passed.
finish_run() {
    local status=$? name result
    trap - EXIT
    for name in "${!supervisors[@]}"; do
        kill "${supervisors[$name]}" 2>/dev/null || true
        wait "${supervisors[$name]}" || true
        [ ! -s "$log_dir/$name.pid" ] || kill_session "$(<"$log_dir/$name.pid")"
    done
    {
        printf '\nSummary after %d s on %d cores of %s (logs are in %s):\n' "$SECONDS" "$(nproc)" "$(cpu_model)" "$log_dir"
        for name in "${selected_steps[@]}"; do
            result=$(result_of "$name")
            printf '  %-20s %s\n' "$name" "$result"
            [[ $result == ok* ]] || status=1
            [ ! -e "$log_dir/$name.log" ] || print_failed_tests "$name" | sed 's/^/    /'
            [[ $result != FAILED* ]] || print_panics "$name" | sed 's/^/    /'
        done
    } >"$log_dir/summary.txt"
    print_durations >"$log_dir/durations.txt"
    cat "$log_dir/summary.txt"
    exit "$status"
}

# run_steps [--list | [--except] [STEP...]]
#
# Runs the named steps, or all of them, in the order of declaration. With --except, runs all but the named steps.
run_steps() {
    local name except=
    case ${1:-} in
        --exec)
            # The elapsed time of a step depends on what runs beside it, so record its CPU time too.
            TIMEFORMAT='%0U %0S'
            set +e
            { time (set -e; eval "${step_command[$2]}" 2>&3 3>&-); } 3>&2 2>"$log_dir/$2.cpu"
            exit
            ;;
        --list)
            for name in "${step_names[@]}"; do
                printf '%-20s %4s  %s\n' "$name" "${step_timeout[$name]}" "${step_command[$name]}"
            done
            exit
            ;;
    esac
    if [ "${1:-}" = --except ]; then
        except=1
        shift
    fi
    for name in "$@"; do
        [ -n "${step_command[$name]:-}" ] || die "unknown step \"$name\"; --list shows the steps"
    done
    command -v ps >/dev/null || die "ps not found: install procps"

    selected_steps=("$@")
    if [[ $# -eq 0 || -n $except ]]; then
        selected_steps=()
        for name in "${step_names[@]}"; do
            [[ " $* " == *" $name "* ]] || selected_steps+=("$name")
        done
    fi
    mkdir -p "$log_dir"
    for name in "${selected_steps[@]}"; do
        rm -f "$log_dir/$name".{cpu,log,pid,result}
    done
    declare -gA supervisors=()
    trap finish_run EXIT
    trap 'exit 1' HUP INT TERM

    for name in "${step_names[@]}"; do
        [ -z "${step_follows_barrier[$name]}" ] || collect_all
        [[ " ${selected_steps[*]} " == *" $name "* ]] || continue
        echo "=== $name"
        if [ -n "${step_in_background[$name]}" ]; then
            supervise "$name" >/dev/null &
            supervisors[$name]=$!
        else
            # Also a job, so that a signal interrupts the wait.
            supervise "$name" &
            supervisors[$name]=$!
            collect "$name"
        fi
    done
    collect_all
}
