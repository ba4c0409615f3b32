// Package tcp is the built-in probe "tcp". An endpoint is healthy if it accepts a connection
// and sends the configured response, if any. Package builtin registers [Probe].
package tcp

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "tcp"

// Config is what a policy's probe_config may hold.
type Config struct {
	reach.Ports
	Send      string   `json:"send,omitempty" jsonschema:"maxLength=4096,writeOnly=true,description=data to send after connecting"`
	SendHex   string   `json:"send_hex,omitempty" jsonschema:"maxLength=8192,writeOnly=true,description=instead of send: hexadecimal bytes with optional spaces"`
	Password  string   `json:"password,omitempty" jsonschema:"maxLength=4096,writeOnly=true,description=replaces the first {{password}} in send"`
	Expect    string   `json:"expect,omitempty" jsonschema:"maxLength=4096,description=string that must appear in the first 64 KiB of the response"`
	ExpectHex string   `json:"expect_hex,omitempty" jsonschema:"maxLength=8192,description=instead of expect: hexadecimal bytes with optional spaces"`
	Allow     []string `json:"allow,omitempty" jsonschema:"enum=loopback,enum=link-local,enum=metadata,description=address classes to allow that are denied by default"`
}

// payloads returns the bytes to send and to expect. Errors never quote them.
func (c Config) payloads() (send, want []byte, err error) {
	if c.Password != "" {
		if !strings.Contains(c.Send, "{{password}}") {
			return nil, nil, errors.New("password requires {{password}} in send")
		}
		c.Send = strings.Replace(c.Send, "{{password}}", c.Password, 1)
	}
	send, sendErr := payload("send", c.Send, c.SendHex)
	want, err = payload("expect", c.Expect, c.ExpectHex)
	return send, want, errors.Join(sendErr, err)
}

func payload(field, text, hexText string) ([]byte, error) {
	if hexText == "" {
		return []byte(text), nil
	}
	data, err := hex.DecodeString(strings.Join(strings.Fields(hexText), ""))
	switch {
	case text != "":
		return nil, fmt.Errorf("set either %s or %[1]s_hex", field)
	case err != nil || len(data) == 0:
		return nil, fmt.Errorf("%s_hex must be pairs of hexadecimal digits", field)
	}
	return data, nil
}

// Probe implements the plugin.
type Probe struct {
	Resolver reach.Resolver // nil = the system's
}

// Configure refuses what the schema cannot see.
func (Probe) Configure(_ context.Context, c Config) error {
	_, _, err := c.payloads()
	return errors.Join(err, reach.CheckAllow(c.Allow))
}

// Check checks by the configuration of the instance that is called.
func (p Probe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	config, _ := plugin.Config[Config](ctx)
	return p.CheckWith(ctx, config, req), nil
}

// CheckWith makes one check before ctx ends.
func (p Probe) CheckWith(ctx context.Context, c Config, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	send, want, err := c.payloads()
	if err != nil {
		return reach.Unclear(0, "config: %s", err)
	}
	address, err := c.Address(req)
	if err != nil {
		return reach.Failed(ctx, err)
	}
	conn, err := reach.DialerFor(req, c.Allow, p.Resolver).Dial(ctx, address)
	if err != nil {
		return reach.Failed(ctx, err)
	}
	defer func() { _ = conn.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if len(send) > 0 {
		if _, err := conn.Write(send); err != nil {
			return reach.Failed(ctx, err)
		}
	}
	if len(want) == 0 {
		return reach.Good(0, "connected")
	}
	return expect(ctx, conn, want)
}

// expect reads until the answer has what is expected.
func expect(ctx context.Context, conn net.Conn, want []byte) *pluginv1.CheckReply {
	var got []byte
	buf := make([]byte, 4<<10)
	for len(got) < reach.MaxBytes {
		n, err := conn.Read(buf[:min(len(buf), reach.MaxBytes-len(got))])
		got = append(got, buf[:n]...)
		// What ends within the new bytes began at most so far before them.
		if bytes.Contains(got[max(len(got)-n-len(want)+1, 0):], want) {
			return reach.Good(0, "received the expected response")
		}
		if errors.Is(err, io.EOF) {
			return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "connection closed after %d bytes without the expected text", len(got))
		}
		if err != nil {
			return reach.Failed(ctx, err)
		}
	}
	return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "expected text not found in the first %d bytes", reach.MaxBytes)
}
