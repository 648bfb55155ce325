// A producer rings without blocking, on a channel that has no buffer. A consumer that has just found no job misses it.
package main

import (
	"os"
	"sync"
)

type queue struct {
	lock sync.Mutex
	jobs []string
	bell chan struct{}
}

func (q *queue) push(job string) {
	q.lock.Lock()                // race
	q.jobs = append(q.jobs, job) // race
	q.lock.Unlock()              // race

	select { // race
	case q.bell <- struct{}{}: // race
	default:
	}
}

func (q *queue) takeAll() []string {
	for {
		q.lock.Lock()      // race
		jobs := q.jobs     // race
		q.jobs = nil       // race
		q.lock.Unlock()    // race
		if len(jobs) > 0 { // race
			return jobs
		}
		<-q.bell // race
	}
}

func main() {
	capacity := 0
	if os.Getenv("FIXED") != "" {
		capacity = 1
	}
	q := &queue{bell: make(chan struct{}, capacity)}

	go q.push("compact")
	q.takeAll()
}
