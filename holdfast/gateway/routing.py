"""Routes with error responses and metrics, for the HTTP API and the seller page."""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus

import structlog
from prometheus_client import Counter, Histogram
from sqlalchemy.exc import SQLAlchemyError
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from holdfast.gateway.problems import Problem, invalid, unavailable
from workers.runtime.errors import ReplicaLagging
from workers.runtime.failures import describe_failure

log = structlog.get_logger(__name__)

Endpoint = Callable[[Request], Awaitable[Response]]


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteFactory:
    """Makes one application's routes, with its own metrics, log events and text for the status 500."""

    requests: Counter
    seconds: Histogram
    unavailable_event: str
    failed_event: str
    failed_detail: str
    show_problem: Callable[[Problem, Request], Response] = lambda problem, _request: problem.response()

    def route(self, path: str, endpoint: Endpoint, *methods: str) -> Route:
        async def handle(request: Request) -> Response:
            began = time.monotonic()
            response = await self._respond(path, endpoint, request)
            self.requests.labels(path, response.status_code).inc()
            self.seconds.observe(time.monotonic() - began)
            return response

        return Route(path, handle, methods=list(methods))

    async def _respond(self, path: str, endpoint: Endpoint, request: Request) -> Response:
        """Run an endpoint. Logs name only the route: a request holds keys, tokens and shops' data."""
        try:
            return await endpoint(request)
        except Problem as raised:
            problem = raised
        except ClientDisconnect:
            problem = invalid("the body is incomplete")
        except (SQLAlchemyError, ReplicaLagging, TimeoutError) as error:
            log.warning(self.unavailable_event, route=path, because=describe_failure(error))
            problem = unavailable("the database is unavailable")
        except Exception:
            log.exception(self.failed_event, route=path)
            problem = Problem(HTTPStatus.INTERNAL_SERVER_ERROR, self.failed_detail)
        return self.show_problem(problem, request)
