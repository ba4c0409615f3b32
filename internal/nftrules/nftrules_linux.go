package nftrules

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

const (
	loopbackIndex = 1 // in every network namespace
	register      = 1 // holds the value that a rule compares

	// The offsets of the destination in each header.
	portOffset = 2
	ipv4Offset = 16
	ipv6Offset = 24
)

// ownedTable is the netlink socket that has created a table with the owner flag.
type ownedTable struct{ conn *nftables.Conn }

func (t ownedTable) Close() error { return t.conn.CloseLasting() }

// ClosePort resets the TCP connections to a port of this machine, including open ones, over IPv4 and
// IPv6. It spares those over the loopback interface and, if except is valid, those to that address.
// It does not see a connection that DNAT sends elsewhere, as to a container.
func ClosePort(port uint16, except netip.Addr) (Table, error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	table := conn.CreateTable(&nftables.Table{
		Name: fmt.Sprintf("dodona-%d-%.8s", port, rand.Text()), Family: nftables.TableFamilyINet, Flags: nftables.TableFlagOwner,
	})
	// An accept ends only this chain, so the machine's own firewall still applies.
	chain := conn.AddChain(&nftables.Chain{
		Name: "input", Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	})
	add := func(conditions []expr.Any, action expr.Any) {
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: append(conditions, action)})
	}
	accept := &expr.Verdict{Kind: expr.VerdictAccept}
	add(overLoopback(), accept)
	if except.IsValid() {
		add(toAddress(except.Unmap()), accept)
	}
	add(toPort(port), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	if err := conn.Flush(); err != nil {
		return nil, errors.Join(explain(err), conn.CloseLasting())
	}
	return ownedTable{conn}, nil
}

func explain(err error) error {
	if errors.Is(err, os.ErrPermission) {
		return errors.New("nftables requires root or CAP_NET_ADMIN")
	}
	return fmt.Errorf("write an nftables rule: %w", err)
}

func overLoopback() []expr.Any {
	return metaIs(expr.MetaKeyIIF, binary.NativeEndian.AppendUint32(nil, loopbackIndex))
}

func toAddress(address netip.Addr) []expr.Any {
	family, offset := byte(unix.NFPROTO_IPV6), uint32(ipv6Offset)
	if address.Is4() {
		family, offset = unix.NFPROTO_IPV4, ipv4Offset
	}
	return slices.Concat(metaIs(expr.MetaKeyNFPROTO, []byte{family}), headerHas(expr.PayloadBaseNetworkHeader, offset, address.AsSlice()))
}

func toPort(port uint16) []expr.Any {
	isTCP := metaIs(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_TCP})
	return slices.Concat(isTCP, headerHas(expr.PayloadBaseTransportHeader, portOffset, binary.BigEndian.AppendUint16(nil, port)))
}

func metaIs(key expr.MetaKey, value []byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: register}, equals(value)}
}

func headerHas(header expr.PayloadBase, offset uint32, value []byte) []expr.Any {
	return []expr.Any{&expr.Payload{Base: header, Offset: offset, Len: uint32(len(value)), DestRegister: register}, equals(value)}
}

func equals(value []byte) expr.Any {
	return &expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: value}
}
