from infra.stop_signals import prepare_service_imports

prepare_service_imports()
