package client

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/link"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/svid"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// This file gives package mtls the facts by which it accepts expired certificates.

// saveContactEvery limits how much too early an outage begins for the successor of a process that was
// killed before it.
const saveContactEvery = 5 * time.Minute

// contactKeeper keeps a client's contact with the hosts in the disk cache.
type contactKeeper struct {
	opts    *Options
	cache   diskCache
	contact *mtls.Contact
}

func newContactKeeper(o *Options, cache diskCache, hosts int) *contactKeeper {
	var record mtls.ContactRecord
	if dir := cache.dir(); dir != nil && o.Identity != nil {
		if err := dir.LoadContact(&record); err != nil && !errors.Is(err, fs.ErrNotExist) {
			o.Log.Warn("ignoring the cached time of the last contact with a host", "error", err)
			record = mtls.ContactRecord{}
		}
	}
	return &contactKeeper{opts: o, cache: cache, contact: mtls.NewContact(hosts, record)}
}

func (k *contactKeeper) run(ctx context.Context) {
	saved := k.contact.Record()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-k.contact.Changed():
		case <-time.After(saveContactEvery):
		}
		record, dir := k.contact.Record(), k.cache.dir()
		if record == saved || dir == nil || renewedByHosts(k.opts.Identity) == nil {
			continue
		}
		if err := dir.SaveContact(record); err != nil {
			k.opts.Log.Warn("could not cache the time of the last contact with a host", "error", err)
			continue
		}
		saved = record
	}
}

// renewedByHosts describes the source's certificate if peers may accept it after its expiry, or returns nil.
func renewedByHosts(source identity.Source) *donav1.OwnCertificate {
	if source == nil {
		return nil
	}
	own, err := mtls.LatestSVID(source)
	if err != nil {
		return nil
	}
	leaf := own.Certificates[0]
	if grace, _ := svid.Grace(leaf); grace == 0 {
		return nil
	}
	return &donav1.OwnCertificate{Serial: leaf.SerialNumber.Bytes(), ExpiresUnix: leaf.NotAfter.Unix()}
}

// noteEnd records in the client's contact how an attempt has ended.
func (a *attempt) noteEnd(err error) {
	contact := a.start.client.contact
	var unnoticed time.Duration
	if errors.Is(err, errSilent) || inflight.PacketsLost(err) {
		unnoticed = link.SilenceLimit
	}
	if a.current {
		contact.Closed(unnoticed)
	}
	if hostFailure(err) {
		contact.Failed(a.host.place)
	}
}

// grace returns by what the service's endpoints are verified.
func (s *Service) grace() mtls.Grace {
	isSilent := func(fingerprint []byte) bool {
		settings := s.Settings()
		return settings != nil && slices.ContainsFunc(settings.silentCertificates(), func(f []byte) bool { return bytes.Equal(f, fingerprint) })
	}
	revokes := func(peer *mtls.Peer) bool { // only a server is sent the list
		s.client.mu.Lock()
		defer s.client.mu.Unlock()
		return s.client.gate != nil && s.client.gate.Revokes(peer)
	}
	return mtls.Grace{Contact: s.client.contact, IsSilent: isSilent, Revokes: revokes}
}

// silentCertificates returns the fingerprints of a snapshot's silent endpoints. The hosts remove those
// whose identity is revoked.
func silentCertificates(config *donav1.ConfigSnapshot) (all [][]byte) {
	endpoints := slices.Clone(config.Endpoints)
	for _, spare := range config.GetLastResort().GetEndpoints() {
		endpoints = append(endpoints, spare.GetEndpoint())
	}
	for _, e := range endpoints {
		if len(e.GetSilentCertificate()) > 0 {
			all = append(all, e.SilentCertificate)
		}
	}
	return all
}

// BlameOwnSVID marks an error as the caller's if an endpoint has rejected its expired certificate.
func (s *Service) BlameOwnSVID(err error) error {
	return mtls.BlameOwnSVID(err, s.client.opts.Identity)
}

// certificateToSend returns nil if a heartbeat can omit the client's certificate. The caller holds mu.
func (r *Registration) certificateToSend(sequence uint64) *donav1.OwnCertificate {
	own := renewedByHosts(r.client.opts.Identity)
	if sequence > 1 && bytes.Equal(own.GetSerial(), r.sentSerial) {
		return nil
	}
	r.sentSerial = own.GetSerial()
	return own
}

// reportRenewals sends a heartbeat for each new certificate, because the endpoint could fall silent
// before the next one.
func (r *Registration) reportRenewals(ctx context.Context) {
	for renewed := mtls.Renewed(r.client.opts.Identity); renewed != nil; {
		select {
		case <-ctx.Done():
			return
		case <-renewed:
			renewed = mtls.Renewed(r.client.opts.Identity)
			r.beatSoon()
		}
	}
}
