package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
)

const clockTicks = 100 // per second, in /proc

// build compiles programs of the repository into dir. args are go build's flags and packages.
func build(dir string, args ...string) error {
	if out, err := exec.Command("go", append([]string{"build", "-C", repositoryRoot, "-o", dir + "/"}, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// serve runs a gRPC server on a loopback port until it is stopped, and returns its address.
func serve(server *grpc.Server) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() { _ = server.Serve(listener) }()
	return listener.Addr().String(), nil
}

// numberAfter returns the number that follows prefix at the start of a line.
func numberAfter(text []byte, prefix string) (n float64, err error) {
	_, rest, found := strings.Cut("\n"+string(text), "\n"+prefix)
	if !found {
		return 0, fmt.Errorf("no line starts with %q", prefix)
	}
	_, err = fmt.Sscan(rest, &n)
	return n, err
}

// scrape returns the metrics page of the program at address.
func scrape(address string) ([]byte, error) {
	resp, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	return io.ReadAll(resp.Body)
}

// procBytes returns a size, such as "Pss:", from a file in /proc/PID.
func procBytes(pid int, file, field string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	kib, err := numberAfter(text, field)
	return kib * 1024, err
}

// memoryOf is a process's proportional set size (PSS), in bytes.
func memoryOf(pid int) (float64, error) { return procBytes(pid, "smaps_rollup", "Pss:") }

// cpuOf is the user and system time that a process has used, in all its threads.
func cpuOf(pid int) (time.Duration, error) {
	var t unix.Timespec
	clock := int32(^pid<<3 | 2) // as clock_getcpuclockid makes it
	err := unix.ClockGettime(clock, &t)
	return time.Duration(t.Nano()), err
}

// cpuTicks is the CPU time of a process, in clock ticks.
type cpuTicks struct {
	user, kernel  int64
	endedChildren int64
}

// ticksOf returns zero if the process has exited.
func ticksOf(pid int) cpuTicks {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return cpuTicks{}
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	number := func(i int) int64 {
		n, _ := strconv.ParseInt(fields[i], 10, 64)
		return n
	}
	return cpuTicks{user: number(11), kernel: number(12), endedChildren: number(13) + number(14)}
}

func (t cpuTicks) userShareSince(before cpuTicks) float64 {
	user, kernel := t.user-before.user, t.kernel-before.kernel
	return float64(user) / float64(user+kernel)
}

// treeCPU is the user and system time of a process and of those that it started.
func treeCPU(pid int) (sum time.Duration) {
	ticks := ticksOf(pid)
	sum = time.Duration(ticks.user+ticks.kernel+ticks.endedChildren) * time.Second / clockTicks
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, name := range tasks {
		children, _ := os.ReadFile(name)
		for _, child := range strings.Fields(string(children)) {
			if n, err := strconv.Atoi(child); err == nil {
				sum += treeCPU(n)
			}
		}
	}
	return sum
}
