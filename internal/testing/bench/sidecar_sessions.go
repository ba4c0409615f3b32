package main

import (
	"fmt"
	"io"
	"net"
	"time"
)

const (
	silentSessions = 1000

	// silentMinutes includes one of the garbage collections that Go forces every two minutes.
	silentMinutes = 2

	silentLoad = "silent sessions"
)

// silentRows measures new instances at both ends of TCP sessions that have each carried one byte.
func (s *sidecarStage) silentRows() ([]row, error) {
	addresses, err := freeAddresses("local", "secure")
	if err != nil {
		return nil, err
	}
	if err := s.share("silent", "patient"); err != nil {
		return nil, err
	}
	program := s.dir + "/dona"
	server, err := s.startInstance(program, "register", "silent", "--tcp", "--address", addresses["secure"], "--app-address", s.origins[overTCP])
	if err != nil {
		return nil, err
	}
	caller, err := s.donaRun(program, "patient", "tcp:silent="+addresses["local"])
	if err != nil {
		return nil, err
	}
	if err := s.until("a session", func() error { return firstLoad(overTCP).callOnce(addresses["local"]) }); err != nil {
		return nil, err
	}
	sessions := make([]net.Conn, silentSessions)
	for i := range sessions {
		if sessions[i], err = net.Dial("tcp", addresses["local"]); err != nil {
			return nil, err
		}
		defer func() { _ = sessions[i].Close() }()
		if err := echoByte(sessions[i]); err != nil {
			return nil, err
		}
	}
	time.Sleep(idleWait)
	callerBefore, serverBefore := usedCPU(caller), usedCPU(server)
	time.Sleep(silentMinutes * time.Minute)
	perMinute := func(side string, used time.Duration) row {
		return row{work: fmt.Sprintf("%d %s: %s", silentSessions, silentLoad, side), ours: used.Seconds() * 1000 / silentMinutes, unit: "ms CPU a minute"}
	}
	rows := []row{perMinute("the caller's side", usedCPU(caller)-callerBefore), perMinute("the database's side", usedCPU(server)-serverBefore)}
	for _, session := range sessions {
		if err := echoByte(session); err != nil {
			return nil, fmt.Errorf("a silent session has ended: %w", err)
		}
	}
	return rows, nil
}

func echoByte(conn net.Conn) error {
	data := []byte{1}
	if _, err := conn.Write(data); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, data)
	return err
}
