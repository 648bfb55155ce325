// Tests that use goroutines, timers, clocks and randomness correctly.

package sample

import (
	"context"
	"crypto/rand"
	"io"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func onThreeGoroutines(work func()) {
	var group sync.WaitGroup
	for i := 0; i < 3; i++ {
		group.Add(1)
		go func() {
			defer group.Done()
			work()
		}()
	}
	group.Wait()
}

func TestMutexCounts(t *testing.T) {
	t.Parallel()
	var mutex sync.Mutex
	count := 0
	onThreeGoroutines(func() {
		mutex.Lock()
		defer mutex.Unlock()
		count++
	})
	if count != 3 {
		t.Fatal(count)
	}
}

func TestOnceRunsOnce(t *testing.T) {
	t.Parallel()
	var once sync.Once
	count := 0
	onThreeGoroutines(func() { once.Do(func() { count++ }) })
	if count != 1 {
		t.Fatal(count)
	}
}

func TestChannelKeepsItsOrder(t *testing.T) {
	numbers := make(chan int)
	go func() {
		for i := 0; i < 5; i++ {
			numbers <- i
		}
	}()
	for i := 0; i < 5; i++ {
		if number := <-numbers; number != i {
			t.Fatal(number)
		}
	}
}

func TestSubtestsRunInParallel(t *testing.T) {
	for _, word := range []string{"one", "two"} {
		word := word
		t.Run(word, func(t *testing.T) {
			t.Parallel()
			if len(word) != 3 {
				t.Fatal(word)
			}
		})
	}
}

func TestPollSeesTheWorker(t *testing.T) {
	var done int32
	go atomic.StoreInt32(&done, 1)
	for start := time.Now(); atomic.LoadInt32(&done) == 0; time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal("the worker is lost")
		}
	}
}

func TestPipeCarriesText(t *testing.T) {
	reader, writer := io.Pipe()
	go func() {
		_, err := io.WriteString(writer, "hello")
		writer.CloseWithError(err)
	}()
	if text, err := io.ReadAll(reader); string(text) != "hello" {
		t.Fatal(text, err)
	}
}

func TestSleepLastsLongEnough(t *testing.T) {
	t.Parallel()
	start := time.Now()
	time.Sleep(30 * time.Millisecond)
	if elapsed := time.Since(start); elapsed < 30*time.Millisecond {
		t.Fatal(elapsed)
	}
}

func TestContextExpires(t *testing.T) {
	limited, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	<-limited.Done()
	if limited.Err() != context.DeadlineExceeded {
		t.Fatal(limited.Err())
	}
}

func TestTickerTicks(t *testing.T) {
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	if first, second := <-ticker.C, <-ticker.C; first.IsZero() || second.IsZero() {
		t.Fatal(first, second)
	}
}

func TestDayStartsBeforeNow(t *testing.T) {
	if day := time.Now().Truncate(24 * time.Hour); day.After(time.Now()) {
		t.Fatal(day)
	}
}

func TestSortedKeysHaveAnOrder(t *testing.T) {
	var keys []string
	for key := range map[string]int{"b": 2, "a": 1, "c": 3} {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	if strings.Join(keys, "") != "abc" {
		t.Fatal(keys)
	}
}

func TestRandomBytesFillTheBuffer(t *testing.T) {
	if count, err := rand.Read(make([]byte, 16)); count != 16 {
		t.Fatal(count, err)
	}
}
