package host_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// catalog is everything that a host serves.
type catalog struct {
	methods map[string]protoreflect.MethodDescriptor // by path
	routes  []string                                 // patterns of the HTTP listeners
}

// readCatalog lists what is registered on the servers of a ready host.
func readCatalog(t *testing.T) catalog {
	r := start(t, nil)
	r.waitReady()
	c := catalog{methods: map[string]protoreflect.MethodDescriptor{}}
	grpcServer, httpServer := host.Servers(r.host)
	for name, info := range grpcServer.GetServiceInfo() {
		for _, m := range info.Methods {
			d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name + "." + m.Name))
			check(t, err)
			c.methods["/"+name+"/"+m.Name] = d.(protoreflect.MethodDescriptor)
		}
	}
	server := reflect.ValueOf(httpServer).Elem()
	mounted := server.FieldByName("api") // an atomic.Pointer, whose first field has its type
	routes := reflect.NewAt(mounted.Field(0).Type().Elem().Elem(), mounted.FieldByName("v").UnsafePointer()).Elem()
	for _, mux := range []reflect.Value{server.FieldByName("main").Elem().FieldByName("Handler"), routes.FieldByName("extract")} {
		found := patterns(mux.Elem().Elem().FieldByName("tree"))
		if len(found) == 0 {
			t.Fatal("found no routes in a ServeMux")
		}
		c.routes = append(c.routes, found...)
	}
	check(t, r.stop())
	return c
}

// patterns walks the routing tree of an http.ServeMux, which has no method to list its routes.
func patterns(v reflect.Value) (all []string) {
	switch v.Kind() {
	case reflect.Pointer:
		return patterns(v.Elem())
	case reflect.Struct:
		if v.Type().Name() == "pattern" {
			return []string{v.FieldByName("str").String()}
		}
		for i := range v.NumField() {
			all = append(all, patterns(v.Field(i))...)
		}
	case reflect.Slice:
		for i := range v.Len() {
			all = append(all, patterns(v.Index(i))...)
		}
	case reflect.Map:
		for _, child := range v.Seq2() {
			all = append(all, patterns(child)...)
		}
	}
	return all
}

var sampleStrings = map[protoreflect.Name]string{
	"service": "web", "caller_service": "web", "cluster": "web", "variant": "v1", "address": "127.0.0.1:1",
	"kind": "strategy", "name": service.DefaultStrategy, "digest": "sha256:" + strings.Repeat("0", 64),
}

// changesState lists the methods that would end the state under test.
var changesState = []protoreflect.FullName{
	(&donav1.AdoptStoreRequest{}).ProtoReflect().Descriptor().FullName(),
	(&donav1.ReleaseStoreRequest{}).ProtoReflect().Descriptor().FullName(),
}

// sampleRequest returns an empty request, or a filled one that is likely to pass validation.
func sampleRequest(m protoreflect.MethodDescriptor, filled bool) *dynamicpb.Message {
	request := dynamicpb.NewMessage(m.Input())
	if slices.Contains(changesState, m.Input().FullName()) {
		request.Set(m.Input().Fields().ByName("reason"), protoreflect.ValueOfString(strings.Repeat("x", limits.ReasonLen+1)))
	} else if filled {
		fill(request)
	}
	return request
}

func fill(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		sample, known := sampleStrings[f.Name()]
		switch {
		case f.IsList() || f.IsMap():
		case f.Kind() == protoreflect.StringKind && known:
			m.Set(f, protoreflect.ValueOfString(sample))
		case f.Kind() == protoreflect.StringKind && isIdentifier(string(f.Name())):
			m.Set(f, protoreflect.ValueOfString("sample"))
		case f.Kind() == protoreflect.BoolKind && f.Name() == "archive_only":
			m.Set(f, protoreflect.ValueOfBool(true))
		case f.Kind() == protoreflect.MessageKind && (f.Name() == "rule" || f.Name() == "node"):
			fill(m.Mutable(f).Message())
		}
	}
}

func isIdentifier(field string) bool {
	return strings.HasSuffix(field, "_id") || slices.Contains([]string{"id", "flag", "source", "upstream", "routing", "reason"}, field)
}
