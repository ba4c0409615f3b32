package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

// apiScript makes wrk call 20 routes in turn, because each route has a limit of its own.
const apiScript = `wrk.headers["Authorization"] = "Bearer 1"
local n = 0
function request()
  n = n + 1
  return wrk.format(nil, "/api/" .. string.char(97 + n % 20))
end
`

const delayScript = "function delay() return 40 end"

// inspectJob measures what comparing shapes costs during a rollout. For 20 routes at the low rate, the
// proxy is still learning their shapes, and reads most responses.
func inspectJob() ([]row, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	client, err := s.startProxyHost()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	inspected := proxySetup{stage: s, service: "inspected", api: true, inspect: true}
	plain := proxySetup{stage: s, service: "plain", api: true}
	busy, busyErr := s.file("busy.lua", apiScript)
	quiet, quietErr := s.file("quiet.lua", apiScript+delayScript)
	single, singleErr := s.file("single.lua", delayScript)
	if err := errors.Join(busyErr, quietErr, singleErr, inspected.startRollout(client), plain.startRollout(client)); err != nil {
		return nil, err
	}
	on, onErr := inspected.startAPIProxy("on", s.dir+"/dona")
	off, offErr := plain.startAPIProxy("off", s.dir+"/dona")
	if err := errors.Join(onErr, offErr); err != nil {
		return nil, err
	}
	proxies := []apiProxy{on, off}
	if *earlierDona != "" {
		other, err := plain.startAPIProxy("other", *earlierDona)
		if err != nil {
			return nil, err
		}
		proxies = append(proxies, other)
	}
	var rows []row
	for _, load := range []proxyLoad{
		{name: plainLoads[0].name, command: plainLoads[0].command + " -s " + busy},
		{name: "HTTP/1.1, 25 requests a second for 20 routes", command: "wrk -t1 -c1 -d1s -s " + quiet},
		{name: "HTTP/1.1, 25 requests a second for one route", command: "wrk -t1 -c1 -d1s -s " + single},
	} {
		cpu, err := load.inTurns(proxies)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row{work: load.name, ours: cpu[0], peer: cpu[1], unit: "µs CPU", what: "without inspect"})
		if *earlierDona != "" {
			rows = append(rows, row{work: load.name + ", without inspect", ours: cpu[1], peer: cpu[2], unit: "µs CPU", what: "the other dona proxy"})
		}
	}
	return rows, errors.Join(inspected.checkRollout(), plain.checkRollout())
}

// apiDirectives make nginx return about 1 KiB of JSON.
func apiDirectives() string {
	const item = `{"id":17,"name":"Rye bread","price":1.35,"tags":["fresh","local"],"owner":{"id":7}}`
	return fmt.Sprintf(`default_type application/json; return 200 '{"total":12,"items":[%s]}';`, strings.Repeat(item+",", 11)+item)
}

type apiProxy struct {
	pid int
	url string
}

func (s proxySetup) startAPIProxy(name, program string) (p apiProxy, err error) {
	address, err := loopback.Free()
	if err != nil {
		return p, err
	}
	p.url = "http://" + address + "/"
	p.pid, _, err = s.dona(name, program, address)
	if err != nil {
		return p, err
	}
	return p, s.until(name+" to respond", func() error {
		_, err := plainLoads[0].cpuPerRequest(p.pid, p.url)
		return err
	})
}

// inTurns returns each proxy's median CPU time per request.
func (l proxyLoad) inTurns(proxies []apiProxy) ([]float64, error) {
	var sides []func() (float64, error)
	for _, p := range proxies {
		sides = append(sides, func() (float64, error) { return l.cpuPerRequest(p.pid, p.url) })
	}
	return turns(rehearsalRounds, sides...)
}
