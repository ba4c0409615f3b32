package api

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/dodona-project/dodona/host/snapshot"
)

// previewField is the number of ConfigSnapshot.preview.
const previewField protowire.Number = 19

// withoutPreview sends frames to a client that does not support previews. Such a client keeps an
// unknown field of a full frame but drops it when it applies a delta, so its copy of a version
// would depend on how that version arrived.
type withoutPreview struct{ snapshot.Sender }

func (w withoutPreview) SendMsg(m any) error {
	if frame, isEncoded := m.(snapshot.Encoded); isEncoded {
		m = encodedFrame(withoutField(frame.EncodedMessage(), previewField))
	}
	return w.Sender.SendMsg(m)
}

type encodedFrame []byte

func (f encodedFrame) EncodedMessage() []byte { return f }

// withoutField removes a singular field from an encoded message. It does not modify the message,
// which all watchers share, and copies it only if other fields follow.
func withoutField(message []byte, field protowire.Number) []byte {
	for start := 0; start < len(message); {
		number, _, length := protowire.ConsumeField(message[start:])
		if length < 0 {
			break
		}
		if number == field {
			return append(message[:start:start], message[start+length:]...)
		}
		start += length
	}
	return message
}
