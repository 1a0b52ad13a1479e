---
kind: members
members:
  - address: http://peer-1
    alive: true
    draining: false
    engine: flex cpu
    features: null
    labels: {}
    leader: true
    leases: 0
    matched_index: 9
    model: toy
    node: 1
    role: voter
    slots: 2
    witness: false
  - address: http://peer-2
    alive: true
    draining: false
    engine: flex cpu
    features: null
    labels: {}
    leader: false
    leases: 0
    matched_index: 9
    model: toy
    node: 2
    role: voter
    slots: 2
    witness: false
version: 1
