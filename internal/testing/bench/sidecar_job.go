package main

import (
	"fmt"
	"os"
	"os/exec"
	"time"
)

const (
	jobLoad = "dona call"
	jobRuns = 21
)

// jobRows measures how long dona call takes for a command that does nothing, including its final report.
func (s *sidecarStage) jobRows() ([]row, error) {
	if err := s.share(overTCP, "job"); err != nil {
		return nil, err
	}
	id, err := s.saveIdentity("job", "svc/job")
	if err != nil {
		return nil, err
	}
	var times []float64
	for range jobRuns {
		job := exec.Command(s.dir+"/dona", "call", "tcp:"+overTCP, overHTTP, "--host", s.host, "--identity", id, "--", "true")
		job.Env = append(os.Environ(), "XDG_CACHE_HOME="+s.dir)
		start := time.Now()
		if out, err := job.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %s", jobLoad, err, out)
		}
		times = append(times, time.Since(start).Seconds()*1000)
	}
	return []row{{work: jobLoad + " of two services, for a command that does nothing", ours: median(times), unit: "ms"}}, nil
}
