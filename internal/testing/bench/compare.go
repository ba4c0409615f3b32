package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const compareRounds = 7

// A comparedSite is two versions of a generated manual, which one nginx serves.
type comparedSite struct {
	*stage
	name               string
	pages, changeEvery int
	ownChanges         bool // each changed page has another new line, so that it is requested again
	addresses          []string
}

// compareJob times dona compare, and one curl that fetches the same pages over kept-alive connections.
func compareJob() (rows []row, err error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	if err := build(s.dir, "./cmd/dona"); err != nil {
		return nil, err
	}
	for i, site := range []comparedSite{
		{pages: 10, changeEvery: 100},
		{pages: 500},
		{pages: 500, changeEvery: 1},
		{pages: 500, changeEvery: 1, ownChanges: true},
		{pages: 5000, changeEvery: 100},
	} {
		site.stage, site.name = s, fmt.Sprint("site", i)
		if err := site.start(); err != nil {
			return nil, err
		}
		measured, err := site.measure()
		if err != nil {
			return nil, err
		}
		rows = append(rows, measured...)
	}
	return rows, nil
}

// page has a menu, links to ten further pages, and 60 paragraphs.
func (s *comparedSite) page(number int, version string) string {
	var b strings.Builder
	b.WriteString("<!doctype html><html><head><title>Manual</title></head><body><ul>")
	for i := range 40 {
		target := i
		if i >= 30 {
			target = 10*number + i
		}
		fmt.Fprintf(&b, `<li class="item"><a href="/%d.html">Chapter %[1]d</a></li>`, target%s.pages)
	}
	b.WriteString("</ul><main>")
	for i := range 60 {
		fmt.Fprintf(&b, "<p>Section <b>%d.%d</b> %s</p>\n", number, i, strings.Repeat("has some ordinary text. ", 11))
	}
	if s.changeEvery > 0 && number%s.changeEvery == 0 {
		b.WriteString("<p>Version " + version)
	}
	if s.ownChanges {
		fmt.Fprintf(&b, " of page %d", number)
	}
	return b.String() + "</main></body></html>"
}

func (s *comparedSite) start() error {
	config := "default_type text/html; log_not_found off;"
	for _, version := range []string{"old", "new"} {
		root := s.name + version
		address, err := loopback.Free()
		if err := cmp.Or(err, os.Mkdir(filepath.Join(s.dir, root), 0o700)); err != nil {
			return err
		}
		for number := range s.pages {
			if _, err := s.file(fmt.Sprintf("%s/%d.html", root, number), s.page(number, version)); err != nil {
				return err
			}
		}
		s.addresses = append(s.addresses, address)
		config += fmt.Sprintf("server { listen %s; root %s; }", address, root)
	}
	if _, _, err := s.startNginx(s.name, config); err != nil {
		return err
	}
	return s.until("nginx to respond", func() error { return s.curl().Run() })
}

func (s *comparedSite) curl() *exec.Cmd {
	return exec.Command("curl", "--silent", "--fail", "--noproxy", "*", fmt.Sprintf("http://{%s}/[0-%d].html", strings.Join(s.addresses, ","), s.pages-1))
}

func (s *comparedSite) measure() ([]row, error) {
	var peak float64
	var ourCPU, curlCPU []float64
	ours := func() (float64, error) {
		var output strings.Builder
		cmd := exec.Command(s.dir+"/dona", "compare", s.addresses[0]+"/0.html", s.addresses[1]+"/0.html", "--explore", "links", "--pages", strconv.Itoa(s.pages))
		cmd.Stdout, cmd.Stderr = &output, &output
		seconds, memory, err := timeProgram(cmd)
		if err != nil || !strings.Contains(output.String(), fmt.Sprintf("Compared %d of %[1]d known pages", s.pages)) {
			return 0, errors.Join(err, fmt.Errorf("dona compare did not pass with every page:\n%s", &output))
		}
		peak, ourCPU = max(peak, memory), append(ourCPU, cpuSeconds(cmd))
		return seconds, nil
	}
	seconds, err := turns(compareRounds, ours, func() (float64, error) {
		cmd := s.curl()
		seconds, _, err := timeProgram(cmd)
		if err == nil {
			curlCPU = append(curlCPU, cpuSeconds(cmd))
		}
		return seconds, err
	})
	if err != nil {
		return nil, err
	}
	work := s.describe()
	return []row{
		{work: work, ours: seconds[0] * 1000, peer: seconds[1] * 1000, unit: "ms", what: "curl"},
		{work: work + ": CPU", ours: median(ourCPU) * 1000, peer: median(curlCPU) * 1000, unit: "ms", what: "curl"},
		{work: work + ": peak RSS", ours: peak / (1 << 20), unit: "MiB"},
	}, nil
}

func (s *comparedSite) describe() string {
	switch {
	case s.changeEvery == 0:
		return fmt.Sprintf("%d pages, unchanged", s.pages)
	case s.ownChanges:
		return fmt.Sprintf("%d pages, each with its own change", s.pages)
	}
	return fmt.Sprintf("%d pages, %d changed", s.pages, (s.pages-1)/s.changeEvery+1)
}

// cpuSeconds is the user and system time of a program that has exited.
func cpuSeconds(cmd *exec.Cmd) float64 {
	return (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
}

// timeProgram runs a program, and returns its duration and the last peak RSS that it showed, in bytes.
func timeProgram(cmd *exec.Cmd) (seconds, memory float64, err error) {
	start := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, 0, err
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	for {
		select {
		case err := <-done:
			return time.Since(start).Seconds(), memory, err
		case <-time.After(20 * time.Millisecond):
			if peak, err := procBytes(cmd.Process.Pid, "status", "VmHWM:"); err == nil {
				memory = peak
			}
		}
	}
}
