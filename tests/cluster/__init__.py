"""
The order lifecycle on three RabbitMQ nodes and PostgreSQL under Patroni: `make test-cluster`.

A day lasts a minute. The run fails if an event is lost, duplicated or early, or if replacing or scaling one
pool after another records an outage or delays a release by over five seconds. New processes share the
servers' cores, so time in which every core is busy counts only towards a limit of ten seconds.

To run this or `make chaos` on another RabbitMQ, set HOLDFAST_RABBITMQ_FOLDER to the folder of its
`rabbitmq-server` script, and put its Erlang first on the PATH.
"""
