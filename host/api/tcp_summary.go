package api

import (
	"cmp"

	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// tcpStatus returns what a summary shows of a TCP service. It is nil for any other service.
func tcpStatus(tx store.ReadTx, plane *service.Plane, built *service.Snapshot) (*donav1.StatusReply, error) {
	status, statusErr := built.TCPStatus(tx)
	if status == nil {
		return nil, statusErr
	}
	access, err := sharing.Load(tx, built.Config.Service)
	status.Shared = access.Status()
	return status, cmp.Or(statusErr, err, plane.Failover.AddStatus(tx, built.Config.Service, status))
}

// addTCPSummary builds the snapshot only of a TCP service.
func addTCPSummary(tx store.ReadTx, plane *service.Plane, summary *donav1.ServiceSummary) error {
	access, err := sharing.Load(tx, summary.Service)
	if err != nil || !access.TCP {
		return err
	}
	built, err := plane.Build(tx, summary.Service, nil)
	if err != nil {
		return err
	}
	status, err := tcpStatus(tx, plane, built)
	summary.Connections, summary.Shared = status.GetConnections(), status.GetShared()
	return err
}

// addTCPBrief completes a summary that has its BriefStatus. A primary's problem replaces the outage that it causes.
func addTCPBrief(summary *donav1.ServiceSummary, status *donav1.StatusReply) {
	if !status.Connections.GetTcp() {
		return
	}
	summary.Connections, summary.Shared = status.Connections, status.Shared
	summary.Connections.LastSwitch = nil
	for i, primary := range callerhealth.TroubledPrimaries(status.Connections) {
		if i == 0 {
			summary.Status.Outage = ""
		}
		summary.Status.Alarms = append(summary.Status.Alarms, primary.Problem)
	}
}
