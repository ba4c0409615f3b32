package session

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	heartbeatEvery  = 5 * time.Second
	farewellTimeout = 3 * time.Second
)

// heartbeats reports the checker's version from its first registration on, until alive ends. If
// shutdown has ended too, it then announces that within farewell, so that the hosts raise no alarm.
func (s *Session) heartbeats(alive, shutdown, farewell context.Context) {
	select {
	case <-s.registered:
	case <-alive.Done():
		return
	}
	process := rand.Text()
	tick := time.NewTicker(heartbeatEvery)
	defer tick.Stop()
	for alive.Err() == nil {
		if err := s.heartbeat(alive, process); err != nil {
			s.config.Log.Debug("heartbeat not delivered", "error", err)
		}
		select {
		case <-tick.C:
		case <-alive.Done():
		}
	}
	if shutdown.Err() != nil {
		s.announceShutdown(farewell, process)
	}
}

// heartbeat tries the current host first. If that is unavailable, any other can record the heartbeat.
func (s *Session) heartbeat(ctx context.Context, process string) (err error) {
	first := int(s.at.Load())
	for i := range s.hosts {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		err = s.sendHeartbeat(limited, (first+i)%len(s.hosts), process, false)
		cancel()
		if err == nil {
			break
		}
	}
	return err
}

// announceShutdown calls all hosts concurrently, because there is no time to wait for one that is down.
func (s *Session) announceShutdown(ctx context.Context, process string) {
	ctx, cancel := context.WithTimeout(ctx, farewellTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for i := range s.hosts {
		calls.Go(func() {
			if s.sendHeartbeat(ctx, i, process, true) == nil {
				cancel()
			}
		})
	}
	calls.Wait()
}

func (s *Session) sendHeartbeat(ctx context.Context, host int, process string, stopping bool) error {
	_, err := controlplanev1.NewMembersClient(s.hosts[host]).CheckerHeartbeat(ctx, &controlplanev1.CheckerHeartbeatRequest{
		CheckerId: s.config.CheckerID, InstanceId: s.config.InstanceID, Process: process, Version: s.config.Version, Stopping: stopping,
	})
	return err
}
