package attestcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/audit/attestset"
	"github.com/dodona-project/dodona/internal/attestindex"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// fetchWorkers is how many chains are fetched at a time. Each can keep a core of the host busy.
const fetchWorkers = 4

// fetchAllResult is the JSON output of dona attest fetch --all.
type fetchAllResult struct {
	Dir     string        `json:"dir"`
	Reports int           `json:"reports"`
	Entries int           `json:"entries"`
	Nonce   string        `json:"nonce"`
	KeyID   string        `json:"key_id"`
	Chains  []fetchResult `json:"chains"`
}

// fetchAll writes the index and the reports of each of its chains. request has no service.
func fetchAll(a *cliapp.App, c *cliapp.Conn, request *donav1.AttestationRequest, dir string) error {
	got := fetchAllResult{Dir: dir, Nonce: request.Nonce}
	if err := createDir(dir, func(tmp string) error {
		x, err := fetchIndex(c, request, tmp)
		if err != nil {
			return err
		}
		got.KeyID, got.Chains = x.KeyID, make([]fetchResult, len(x.Chains))
		var done atomic.Int64
		progress := func() string { return fmt.Sprintf("fetched %d of %d chains", done.Load(), len(x.Chains)) }
		return a.BusyFunc(progress, func() error {
			return attestset.Each(len(x.Chains), fetchWorkers, func(i int) (err error) {
				defer done.Add(1)
				got.Chains[i], err = fetchListed(c, request, x.Chains[i].Name, tmp)
				return err
			})
		})
	}); err != nil {
		return err
	}
	var warnings []string
	for i, chain := range got.Chains {
		got.Chains[i].Dir = filepath.Join(dir, attestset.ChainsDir, chain.Service)
		got.Reports, got.Entries = got.Reports+chain.Reports, got.Entries+chain.Entries
		warnings = append(warnings, chain.warnings(chain.Service+": ")...)
	}
	lines := []string{fmt.Sprintf("wrote %s: all chains (chains: %d, entries: %d), not verified yet", dir, len(got.Chains), got.Entries)}
	lines = append(lines, warnings...)
	return a.PrintResult(got, append(lines, fmt.Sprintf("next: dona attest verify %s --key PEM --html FILE", dir))...)
}

func periodOf(request *donav1.AttestationRequest) attestindex.Asked {
	return attestindex.Asked{FromUnix: request.FromUnix, ToUnix: request.ToUnix}
}

func fetchIndex(c *cliapp.Conn, request *donav1.AttestationRequest, dir string) (*attestindex.Index, error) {
	reply, err := cliapp.Call(c, "attestation index", donav1.NewRegionsClient(c.GRPC).GetAttestationIndex,
		&donav1.AttestationIndexRequest{FromUnix: request.FromUnix, ToUnix: request.ToUnix, Nonce: request.Nonce})
	if err != nil {
		return nil, err
	}
	x, err := attestset.ParseIndex(reply.GetIndexJson())
	if err != nil {
		return nil, unverified(err)
	}
	if x.Nonce != request.Nonce || x.Asked != periodOf(request) {
		return nil, unverified(&attest.Fault{Cause: "the index's nonce or period does not match the request; it may be a replay"})
	}
	return x, writeFiles(dir, map[string][]byte{
		attestset.IndexFile: reply.GetIndexJson(), attestset.SignatureFile: reply.GetSignature(),
		signerFile: reply.GetSignerPublicKeyPem(), attest.NonceFile: []byte(request.Nonce + "\n"),
	})
}

func fetchListed(c *cliapp.Conn, all *donav1.AttestationRequest, chain, setDir string) (fetchResult, error) {
	dir := filepath.Join(setDir, attestset.ChainsDir, chain)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fetchResult{}, writeError(err)
	}
	request, period := proto.CloneOf(all), attestset.Range(periodOf(all), chain)
	request.Service, request.FromUnix, request.ToUnix = chain, period.FromUnix, period.ToUnix
	return fetchChain(c, request, dir)
}
