//go:build linux

package boundaries

import (
	"errors"
	"testing"

	"golang.org/x/net/websocket"
)

func hasExemptStream(a *attestation) error {
	if a.Totals.Open == 0 || a.Totals.Exception == 0 {
		return errors.New("the totals have no open stream under an exception")
	}
	return nil
}

func TestAStreamCountsInEveryPeriodInWhichItWasOpen(t *testing.T) {
	s := newSingleHost(t).servePay()
	s.defineRegions()
	s.deploy("rates", "v1", usEast)
	s.dona("policy set rates --cross-boundary")
	counter, ticker := s.startProxy("counter", "pay"), s.startProxy("ticker", "rates")
	socket, err := websocket.Dial("ws://"+ticker.address+echoPath, "", "http://"+ticker.address)
	s.Must(err)
	defer socket.Close()

	s.stage("the stream spans the period")
	spanned := s.beginPeriod()
	s.sendOrders(counter, 40)
	for range 132 {
		var region string
		s.Must(websocket.Message.Send(socket, "EUR"))
		s.Must(websocket.Message.Receive(socket, &region))
		if region != usEast {
			t.Fatalf("the stream ends in %s", region)
		}
	}
	if a := spanned.attest(); a.Verdict == "contained" || a.Verdict == "nothing_left" {
		t.Fatalf("a stream to us-east is open: %s\n%s", a.Conclusion, a.text)
	}
	spanned.end()
	spanned.await(verdictIs("exception", 0), hasExemptStream)

	s.stage("it has ended")
	s.Must(socket.Close())
	later := s.beginPeriod()
	s.sendOrders(counter, 40)
	later.awaitContained()
	spanned.await(verdictIs("exception", 0), hasExemptStream)
}
