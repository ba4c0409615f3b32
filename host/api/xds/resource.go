package xds

import (
	"crypto/sha256"
	"net"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// kind is a resource type. Updates are sent in this order.
type kind int

const (
	cds kind = iota
	eds
	lds
	rds
	kinds
)

const typePrefix = "type.googleapis.com/"

var typeURLs = [kinds]string{
	cds: typePrefix + "envoy.config.cluster.v3.Cluster",
	eds: typePrefix + "envoy.config.endpoint.v3.ClusterLoadAssignment",
	lds: typePrefix + "envoy.config.listener.v3.Listener",
	rds: typePrefix + "envoy.config.route.v3.RouteConfiguration",
}

// fullState reports whether omitting a resource from a response deletes it.
func (k kind) fullState() bool { return k == lds || k == cds }

// service returns the service that a resource belongs to. A cluster is named
// SERVICE/VARIANT, and a listener after the client's target, which can have a port.
func (k kind) service(name string) string {
	if at := strings.LastIndexByte(name, '/'); at >= 0 && (k == cds || k == eds) {
		return name[:at]
	}
	if service, _, err := net.SplitHostPort(name); err == nil && k == lds {
		return service
	}
	return name
}

// maxCachedBytes limits the cache of one config, since clients choose the names.
const maxCachedBytes = 16 << 20

// Response is an encoded DiscoveryResponse, in parts that streams share. A codec that
// sends the parts as they are avoids a copy per client.
type Response [][]byte

// EncodedMessage joins the parts.
func (r Response) EncodedMessage() []byte { return slices.Concat(r...) }

// resource is one element of DiscoveryResponse.resources, encoded with its tag.
type resource struct {
	data   []byte
	digest [sha256.Size]byte
}

type resourceKey struct {
	kind   kind
	name   string
	warm   string // rds: variants to load in advance, separated by spaces
	zone   string // eds: the client's zone, if the plan has a zone plan for it
	legacy bool   // see isLegacy
}

// resource encodes a resource on first use. Every cluster name has one, so a cluster
// never disappears while a client still routes to it.
func (c *config) resource(key resourceKey) resource {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r, ok := c.cache[key]; ok {
		return r
	}
	var m proto.Message
	ring := c.hashHeader() != "" && !key.legacy
	switch key.kind {
	case lds:
		m = c.listener(key.name)
	case rds:
		m = c.routeConfiguration(strings.Fields(key.warm), key.legacy)
	case cds:
		m = c.cluster(key.name, ring)
	default:
		_, variant, _ := strings.Cut(key.name, "/")
		m = c.assignment(key.name, variant, key.zone, ring)
	}
	data := encode(&discoveryv3.DiscoveryResponse{Resources: []*anypb.Any{pack(m)}})
	r := resource{data, sha256.Sum256(data)}
	if c.cache == nil || c.cachedBytes > maxCachedBytes {
		c.cache, c.cachedBytes = map[resourceKey]resource{}, 0
	}
	c.cache[key] = r
	c.cachedBytes += len(data)
	return r
}

func encode(m proto.Message) []byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil { // only for invalid UTF-8, and all strings come from decoded messages
		panic(err)
	}
	return data
}

func pack(m proto.Message) *anypb.Any {
	return &anypb.Any{TypeUrl: typePrefix + string(proto.MessageName(m)), Value: encode(m)}
}

// withDefaults is an empty message. Naming its type avoids linking its package.
func withDefaults(typeName string) *anypb.Any { return &anypb.Any{TypeUrl: typePrefix + typeName} }

func overADS() *corev3.ConfigSource {
	return &corev3.ConfigSource{
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}}, ResourceApiVersion: corev3.ApiVersion_V3,
	}
}
