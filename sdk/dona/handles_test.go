package dona_test

import (
	"reflect"
	"testing"

	"github.com/dodona-project/dodona/sdk/dona"
)

// These types are defined as internal ones, whose exported and embedded fields they would publish.
func TestHandlesAreOpaque(t *testing.T) {
	for _, handle := range []any{(*dona.Client)(nil), (*dona.Service)(nil), (*dona.Registration)(nil), (*dona.Ingress)(nil)} {
		for field := range reflect.TypeOf(handle).Elem().Fields() {
			if field.IsExported() || field.Anonymous {
				t.Errorf("%T exposes the field %s", handle, field.Name)
			}
		}
	}
}
