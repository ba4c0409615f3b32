package proxy

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

const (
	gzipLevel  = 6
	gzipWindow = 32 << 10
	gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff" // RFC 1952, without optional fields
	zstdWindow = 512 << 10
)

// An encoder occupies 1 to 3 MiB, so a response borrows one only while it computes, and never
// while it waits for the network. The garbage collector frees unused encoders and buffers.
var (
	encoderSlots = make(chan struct{}, runtime.GOMAXPROCS(0))
	zstdEncoders sync.Pool
	deflaters    sync.Pool
	sizedBuffers [bits.UintSize]sync.Pool // by the logarithm of their capacity
	lastPartID   atomic.Uint64
)

// borrowBuffer returns an empty buffer with a capacity of at least size.
func borrowBuffer(size int) *[]byte {
	class := bits.Len(uint(max(size, 512) - 1))
	if buffer, ok := sizedBuffers[class].Get().(*[]byte); ok {
		return buffer
	}
	return new(make([]byte, 0, 1<<class))
}

func returnBuffer(buffer *[]byte) {
	*buffer = (*buffer)[:0]
	sizedBuffers[bits.Len(uint(cap(*buffer)))-1].Put(buffer)
}

// appendZstd appends a whole body as one frame.
func appendZstd(to, body []byte) (_ []byte, err error) {
	encoderSlots <- struct{}{}
	defer func() { <-encoderSlots }()
	encoder, ok := zstdEncoders.Get().(*zstd.Encoder)
	if !ok {
		encoder, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(zstdWindow),
			zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
		if err != nil {
			return to, err
		}
	}
	defer zstdEncoders.Put(encoder)
	return encoder.EncodeAll(body, to), nil
}

// deflater is a DEFLATE encoder that appends to a slice.
type deflater struct {
	encoder *flate.Writer
	output  []byte
	partID  uint64 // of the last part that it encoded
}

func (d *deflater) Write(p []byte) (int, error) {
	d.output = append(d.output, p...)
	return len(p), nil
}

// gzipStream encodes one gzip member in parts. Each part can be decoded on arrival and ends on a
// byte boundary, so any deflater can encode the next.
type gzipStream struct {
	partID   uint64 // of the previous part; 0 before the first
	history  []byte // the latest input, up to gzipWindow
	checksum uint32
	size     uint32
}

// appendPart appends the compressed form of part, and after the last one the gzip trailer.
func (g *gzipStream) appendPart(to, part []byte, last bool) ([]byte, error) {
	if g.partID == 0 {
		to = append(to, gzipHeader...)
	}
	to, err := g.deflate(to, part, last)
	g.checksum = crc32.Update(g.checksum, crc32.IEEETable, part)
	g.size += uint32(len(part))
	if last {
		to = binary.LittleEndian.AppendUint32(to, g.checksum)
		return binary.LittleEndian.AppendUint32(to, g.size), err
	}
	part = tail(part, gzipWindow)
	kept := copy(g.history, tail(g.history, gzipWindow-len(part)))
	g.history = append(g.history[:kept], part...)
	return to, err
}

func (g *gzipStream) deflate(to, part []byte, last bool) (_ []byte, err error) {
	encoderSlots <- struct{}{}
	defer func() { <-encoderSlots }()
	d, ok := deflaters.Get().(*deflater)
	if !ok {
		d = new(deflater)
		if d.encoder, err = flate.NewWriter(d, gzipLevel); err != nil {
			return to, err
		}
	}
	if continues := g.partID != 0 && g.partID == d.partID; !continues {
		// Loading history costs almost as much as compressing it, so a small part gets little.
		d.encoder.ResetDict(d, tail(g.history, 4*len(part)))
	}
	g.partID = lastPartID.Add(1)
	d.partID, d.output = g.partID, to
	if _, err := d.encoder.Write(part); err != nil {
		return to, err
	}
	if last {
		err = d.encoder.Close()
	} else {
		err = d.encoder.Flush()
	}
	to, d.output = d.output, nil
	deflaters.Put(d)
	return to, err
}

func tail(p []byte, limit int) []byte { return p[max(len(p)-limit, 0):] }
