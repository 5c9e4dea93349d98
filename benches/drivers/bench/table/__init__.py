"""The table of docs/performance.md, its verdicts, and the README's chart, from one run.

    targets      the lines of the table and their targets
    procedures   how each row is measured, and for how long
    servers      the processes under test
    topics       creating, filling and deleting topics
    testbed      the running servers, and the isolation between measurements
    groups       consumer groups
    measure      single measurements
    keyed        single measurements of keyed producers and their consumers
    even         a load that fills all partitions in step
    search       the highest rate of a cluster under a latency limit
    reads        single measurements of replays and of consumers that are behind
    warm_up      Kafka's warm-up, and its highest sustained rate
    plan         the duration of a run, and its time limit
    run          rounds and failures
    report       the results in JSON
    verdict      ratios and verdicts, computed from a report
    text, chart  a report as Markdown and as SVG
    cli          the command line
"""
