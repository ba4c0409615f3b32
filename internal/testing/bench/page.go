package main

import (
	"cmp"
	"slices"
	"time"
)

const (
	pageRounds    = 15
	pagesPerRound = 10
)

// pageJob compares compressing proxies by a browser's first visit to a site of dona setup.
func pageJob() ([]row, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	files, err := s.writePage()
	if err != nil {
		return nil, err
	}
	client, err := s.startProxyHost()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	site := proxySetup{stage: s, service: "site", generated: true, page: true}
	if site.cert, err = s.writeCertificate(); err != nil {
		return nil, err
	}
	if err := site.startRollout(client); err != nil {
		return nil, err
	}
	err = site.startProxies(func(p *contender) error {
		_, err := pageVisit{address: p.address, encodings: "identity", want: files}.load()
		return err
	})
	if err != nil {
		return nil, err
	}
	if _, err := site.awaitRehearsal(); err != nil {
		return nil, err
	}
	browser, err := site.pageRows("", "gzip, deflate, br, zstd", files)
	if err != nil {
		return nil, err
	}
	gzipOnly, err := site.pageRows(", client without zstd", "gzip", files)
	if err != nil {
		return nil, err
	}
	memory, err := site.memoryRows("peak RSS")
	return slices.Concat(browser, gzipOnly, memory), cmp.Or(err, site.checkRollout())
}

func (s proxySetup) pageRows(suffix, encodings string, files map[string][]byte) (rows []row, err error) {
	for _, m := range []struct {
		name, unit string
		measure    func(visit pageVisit, pid int) (float64, error)
	}{
		{"bodies of a page", "bytes", func(visit pageVisit, _ int) (float64, error) {
			visit.want = files
			size, err := visit.load()
			return float64(size), err
		}},
		{"CPU per page", "ms", cpuPerPage},
		{"load time at 10 Mbit/s", "ms", func(visit pageVisit, _ int) (float64, error) {
			visit.slowLink = true
			start := time.Now()
			_, err := visit.load()
			return time.Since(start).Seconds() * 1000, err
		}},
	} {
		var sides []func() (float64, error)
		for _, p := range s.proxies {
			visit := pageVisit{address: p.address, encodings: encodings}
			sides = append(sides, func() (float64, error) { return m.measure(visit, p.pid) })
		}
		figures, err := turns(pageRounds, sides...)
		if err != nil {
			return nil, err
		}
		rows = append(rows, s.compare(m.name+suffix, m.unit, figures)...)
	}
	return rows, nil
}

// cpuPerPage returns the proxy's CPU time in milliseconds.
func cpuPerPage(visit pageVisit, pid int) (float64, error) {
	before, err := cpuOf(pid)
	if err != nil {
		return 0, err
	}
	for range pagesPerRound {
		if _, err := visit.load(); err != nil {
			return 0, err
		}
	}
	after, err := cpuOf(pid)
	return (after - before).Seconds() * 1000 / pagesPerRound, err
}
